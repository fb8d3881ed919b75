def test_operated(experiment):
    with experiment("register", spare=1, seed=1, rate=2, concurrency=3, options={"by_name": "on"}) as run:
        run.down("n3")
        assert run.remove("n3")
        assert run.add("n4")

        with run.kill("n1"), run.fault("dns", "n1"):
            run.move("n1")
        run.wait_for_recovery()
        with run.fault("move", "n2"):
            run.sleep(0.1)
        run.wait_for_recovery()

        run.eventually(lambda: run.client("n4").write("x", 1))
        run.down(*run.nodes)
        for node in run.nodes:
            run.shell(node, "cp -r data backup")
        run.copy("n1", "backup", to="n3")
        run.up(*run.nodes)
        run.eventually(lambda: run.client("n4").write("x", 2))

        with run.restoring():
            run.down(*run.nodes)
            for node in run.nodes:
                run.shell(node, "rm -r data && mv backup data")
            run.up(*run.nodes)
        assert run.eventually(lambda: run.client("n4").read("x")).value == 1
