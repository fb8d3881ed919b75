CREATE TABLE tasks (
    id bigserial PRIMARY KEY,
    payload text NOT NULL,
    state text NOT NULL DEFAULT 'queued',
    token text,
    expiry timestamptz
);
CREATE INDEX ON tasks (id) WHERE state <> 'done';
