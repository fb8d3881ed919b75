from kingslayer import Operation, Primitive, Workers

counter = Primitive("counter", {"next": Operation("key", returns=int)})
COUNTS = {}


@counter.step("It counts", initial=0)
def counts(state, request):
    return state + 1 if request.result == state + 1 else None


class Counter:
    def __init__(self, worker):
        pass

    def next(self, key):
        COUNTS[key] = min(COUNTS.get(key, 0) + 1, 2)
        return COUNTS[key]


workers = Workers(Counter, time_limit=0.2, seed=1)


def test_counter():
    workers.check(counter)
