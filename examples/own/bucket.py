"""A token bucket. Name this file under `extends`, and give `hit` its request in [client.limiter]."""

from kingslayer import Operation, Primitive

SIZE = 3
PER_SECOND = 5

limiter = Primitive("limiter", {"hit": Operation("key")})


@limiter.step("A bucket of 3 refills at 5 a second", initial=frozenset())
def bucket(hits, request):
    # The server gets the benefit of the doubt: the most time for a yes, and the least for a no.
    ages_s = sorted(most_s if request.ok else least_s for least_s, most_s in map(request.since, hits))
    has_token = all(used + 1 <= SIZE + PER_SECOND * age_s for used, age_s in enumerate(ages_s, 1))
    if request.ok != has_token:
        return None
    return hits | {request} if request.ok else hits
