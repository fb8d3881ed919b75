"""Strongly connected components of a directed graph, by Tarjan's algorithm (1972) without recursion."""

from __future__ import annotations

import cython


def connect(
    first: cython.const[cython.longlong][::1],
    target: cython.const[cython.longlong][::1],
    component: cython.longlong[::1],
    seen: cython.longlong[::1],
    low: cython.longlong[::1],
    stack: cython.longlong[::1],
    path: cython.longlong[::1],
    following: cython.longlong[::1],
) -> cython.longlong:
    """Find the components.

    Args:
        first: of n + 1 numbers; the edges of node v are `target[first[v] : first[v + 1]]`.
        target: the nodes to which the edges lead.
        component: receives the number of each node's component. All -1 at first.
        seen: for each node, when it was found. All 0 at first.
        low, stack, path: scratch space for n numbers each.
        following: a copy of `first`.

    Returns:
        How many components there are.
    """
    n: cython.longlong = len(first) - 1
    count: cython.longlong = 0
    time: cython.longlong = 0
    stack_size: cython.longlong = 0
    depth: cython.longlong
    root: cython.longlong
    node: cython.longlong
    other: cython.longlong
    for root in range(n):
        if seen[root] != 0:
            continue
        other = root
        depth = 0
        while True:
            if other >= 0:  # a new node
                time += 1
                seen[other] = time
                low[other] = time
                stack[stack_size] = other
                stack_size += 1
                path[depth] = other
                depth += 1
                other = -1
            node = path[depth - 1]
            # Follow the next edge of this node. A seen target without a component is still on the stack.
            if following[node] < first[node + 1]:
                other = target[following[node]]
                following[node] += 1
                if seen[other] != 0:
                    if component[other] < 0 and seen[other] < low[node]:
                        low[node] = seen[other]
                    other = -1
                continue

            # All edges are done. If none leads back to an earlier node, pop this node's component off the stack.
            if low[node] == seen[node]:
                while True:
                    stack_size -= 1
                    component[stack[stack_size]] = count
                    if stack[stack_size] == node:
                        break
                count += 1
            depth -= 1
            if depth == 0:
                break
            if low[node] < low[path[depth - 1]]:
                low[path[depth - 1]] = low[node]
    return count
