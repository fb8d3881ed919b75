"""What a service may do: its contract, the freedoms that this grants at the faults of a run, and blame.

    description → Contract → Freedoms (with the run's Timeline) → checkers, evidence, blame

Each proof has a *premise*: the service used none of some freedoms between the request that made a state and the answer
that contradicts it. A rule asks `Freedoms.allows` before it accuses, and a specification then goes on from the key's
next grant. For checkers that know no contract, such as a user's, checkers/by_contract.py asks with a premise that spans
the whole witness. blame.py finds the smallest freedoms that void all remaining anomalies. That is the printed advice,
and the scope of a mark.
"""
