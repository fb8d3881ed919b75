import java.util.Scanner;
import java.util.concurrent.TimeUnit;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.retry.RetryNTimes;

/** Takes and releases Curator's InterProcessMutex on request. The argument is the ensemble's address. */
public class Mutex {
    static final int SESSION_MS = 3000;

    public static void main(String[] args) {
        var client = CuratorFrameworkFactory.newClient(args[0], SESSION_MS, SESSION_MS, new RetryNTimes(3, 100));
        client.start();
        var mutex = new InterProcessMutex(client, "/mutex");
        for (var requests = new Scanner(System.in); requests.hasNextLine(); ) {
            String request = requests.nextLine(), type = "ok";
            try {
                if (request.contains("\"open\"")) {
                    type = client.blockUntilConnected(5, TimeUnit.SECONDS) ? "ok" : "fail";
                } else if (request.contains("\"acquire\"")) {
                    type = mutex.acquire(100, TimeUnit.MILLISECONDS) ? "ok" : "no";
                } else {
                    mutex.release();
                }
            } catch (Exception error) {
                error.printStackTrace();
                type = "info";
            }
            System.out.println("{\"type\": \"" + type + "\"}");
        }
    }
}
