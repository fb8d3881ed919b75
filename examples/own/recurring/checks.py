"""Recurring jobs: each period fires once, across failovers. The server lists the periods in which a job has fired."""

from collections import Counter

from kingslayer import Broken, Kept, Operation, Primitive, Role

recurring = Primitive(
    "recurring",
    {"schedule": Operation("key"), "firings": Operation("key", returns=list[int], role=Role.READ)},
)


@recurring.promise("Each period of a job fires once")
def once(history):
    for job, requests in history.by_key().items():
        schedules = requests.ok("schedule")
        for read in requests.ok("firings"):
            if not schedules or len(read.result) < 2:
                continue

            times = Counter(read.result)
            wrong = [period for period in range(min(times), max(times) + 1) if times[period] != 1]
            if wrong:
                yield Broken(f"period {wrong[0]} of {job} fired {times[wrong[0]]} times", schedules[0], read)
            else:
                yield Kept(schedules[0], read)
