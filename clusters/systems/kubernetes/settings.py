"""The settings of an API server that has no kubelet, no scheduler and no controllers around it."""

from __future__ import annotations

from typing import Final

_CERTIFICATES: Final = "certificates"

TOKENS: Final = "tokens.csv"
CERTIFICATE: Final = f"{_CERTIFICATES}/apiserver.crt"
"""Files in the server's folder. It writes the certificate itself when it first starts."""


def tokens(token: str) -> str:
    """Return the content of TOKENS, with one user who may do everything."""
    return f"{token},kingslayer,1,system:masters\n"


def arguments(folder: str, ip: str, port: int, etcd_url: str) -> list[str]:
    """Return the arguments of an API server. Those that concern storage and the watch cache keep their defaults."""
    key = f"{folder}/{_CERTIFICATES}/apiserver.key"
    flags = {
        "etcd-servers": etcd_url,
        "bind-address": ip,
        "advertise-address": ip,
        "secure-port": port,
        "cert-dir": f"{folder}/{_CERTIFICATES}",
        "token-auth-file": f"{folder}/{TOKENS}",
        # The server needs a key for service accounts. It can use its own TLS key, which it writes early in its start.
        "service-account-issuer": "https://kubernetes.default.svc",
        "service-account-key-file": key,
        "service-account-signing-key-file": key,
        "service-cluster-ip-range": "10.96.0.0/24",
        "endpoint-reconciler-type": "none",  # no pod looks for it
        "enable-priority-and-fairness": "false",  # the only user would be exempt
        "profiling": "false",
    }
    return [f"--{name}={value}" for name, value in flags.items()]
