import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.leader.LeaderLatchListener;
import org.apache.curator.retry.RetryForever;

/** Takes part in an election with Curator's LeaderLatch. The argument is the ensemble's address. */
public class Latch {
    static final int SESSION_MS = 2000;

    public static void main(String[] args) throws Exception {
        var client = CuratorFrameworkFactory.newClient(args[0], SESSION_MS, SESSION_MS, new RetryForever(100));
        client.start();
        var latch = new LeaderLatch(client, "/latch");
        latch.addListener(new LeaderLatchListener() {
            public void isLeader() {
                System.out.println("leading");
            }

            public void notLeader() {
                System.out.println("stopped");
            }
        });
        latch.start();
        Thread.currentThread().join();
    }
}
