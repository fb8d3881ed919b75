# Copy this to .gitlab-ci.yml. It expects kingslayer in requirements.txt, and a runner with privileged containers.
default:
  image: python:3.12
  before_script:
    - apt-get update && apt-get install --yes --no-install-recommends iproute2 iptables
    - pip install --requirement requirements.txt
    # Build your server here.
  cache:
    key:
      files: [requirements.txt, kingslayer.toml]
    paths: [.cache/kingslayer/*-x86_64/files]
variables:
  XDG_CACHE_HOME: $CI_PROJECT_DIR/.cache # GitLab caches only what is inside the project
workflow:
  rules:
    - if: $CI_PIPELINE_SOURCE == "merge_request_event"

consistency:
  parallel:
    matrix:
      - { SHARD: a, TESTS: register }
      - { SHARD: b, TESTS: not register }
  timeout: 40m
  variables:
    RUNNER_SCRIPT_TIMEOUT: 30m # a job that reaches its own timeout uploads nothing
  script:
    - pytest --cluster=5 -k "$TESTS" --cluster-store="shards/$SHARD"
  artifacts:
    when: always
    paths: [shards]

page:
  needs: [consistency]
  when: always
  script:
    - kingslayer report shards/a shards/b --output shards
  artifacts:
    paths: [shards]
