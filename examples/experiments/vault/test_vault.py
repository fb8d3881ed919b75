"""A regression test for Vault over etcd. ../README.md says which releases pass it."""


def test_vault_serves_while_a_machine_of_its_store_is_off(experiment):
    """The other two members of etcd are enough: https://github.com/hashicorp/vault/issues/7582."""
    with experiment("register", load=False) as run:

        def vault_stores_a_secret():
            return any(run.client(node).write("secret", 1) for node in run.nodes)

        with run.kill(run.leader(of="db")):
            run.eventually(vault_stores_a_secret)

        for member in ("db1", "db2", "db3"):
            run.wait_for_recovery()
            with run.partition(member):  # unlike a killed server, a machine that is off resets no connection
                run.eventually(vault_stores_a_secret, within_s=45)
