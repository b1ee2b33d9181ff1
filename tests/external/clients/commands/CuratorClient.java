import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.Arrays;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.framework.state.ConnectionState;
import org.apache.curator.retry.RetryNTimes;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.ZooDefs.Ids;
import org.apache.zookeeper.data.ACL;

/**
 * Holds a Curator mutex and leads a latch, and sends one request per input line.
 *
 * tests/suite/third_party/clients/limits.rs starts it with a connect string, and describes the
 * commands and their answers.
 */
public class CuratorClient {
    private static final byte[] DATA = "server.1=host:1:2".getBytes();
    private static volatile boolean hasExpired;
    private static volatile int disconnects;

    public static void main(String[] arguments) throws Exception {
        CuratorFramework client = CuratorFrameworkFactory.newClient(arguments[0], new RetryNTimes(2, 100));
        client.getConnectionStateListenable().addListener((same, state) -> {
            disconnects += state.isConnected() ? 0 : 1;
            hasExpired |= state == ConnectionState.LOST;
        });
        client.start();

        new InterProcessMutex(client, "/lock/mutex").acquire();
        LeaderLatch latch = new LeaderLatch(client, "/lock/latch");
        latch.start();
        latch.await();

        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            String[] words = line.split(" ");
            String state = hasExpired ? " expired" : latch.hasLeadership() ? " held" : " unsure";
            try {
                System.out.println(words.length == 1 ? disconnects + state : perform(client, words[0], words[1]));
            } catch (KeeperException error) {
                System.out.println(error.code().intValue());
            }
        }
    }

    private static int perform(CuratorFramework client, String request, String argument) throws Exception {
        switch (request) {
            case "create" -> client.create().forPath(argument, DATA);
            case "set" -> client.setData().forPath(argument, DATA);
            case "multi" -> client.transaction().forOperations(
                client.transactionOp().check().forPath("/lock"),
                client.transactionOp().create().forPath(argument, DATA));
            case "watch" -> client.checkExists().watched().forPath(argument);
            case "auth" -> client.getZookeeperClient().getZooKeeper().addAuthInfo("digest", argument.getBytes());
            case "acl" -> {
                ACL[] acl = new ACL[40];
                Arrays.setAll(acl, index -> new ACL(index + 1, Ids.AUTH_IDS));
                client.create().withACL(Arrays.asList(acl)).forPath(argument, DATA);
            }
            case "async" -> {
                CompletableFuture<Integer> result = new CompletableFuture<>();
                client.create().inBackground((same, event) -> result.complete(event.getResultCode()))
                    .forPath(argument, DATA);
                return result.get(60, TimeUnit.SECONDS);
            }
            default -> throw new IllegalArgumentException(request);
        }
        return 0;
    }
}
