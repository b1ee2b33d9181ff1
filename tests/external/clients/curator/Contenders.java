import java.util.concurrent.Callable;
import java.util.concurrent.TimeUnit;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.framework.recipes.locks.InterProcessReadWriteLock;
import org.apache.curator.framework.recipes.locks.InterProcessSemaphoreV2;
import org.apache.curator.retry.RetryForever;

/**
 * Lets three sessions contend for a mutex, a read-write lock and a semaphore with two leases. It
 * prints the id of the first session, and runs until its input ends.
 *
 * tests/suite/third_party/console/setups.rs starts it with the connect string.
 */
public class Contenders {
    public static void main(String[] arguments) throws Exception {
        for (int number = 0; number < 3; number++) {
            var client = CuratorFrameworkFactory.newClient(arguments[0], new RetryForever(200));
            client.start();
            client.blockUntilConnected();

            var shared = new InterProcessReadWriteLock(client, "/shared");
            InterProcessMutex side = number < 2 ? shared.readLock() : shared.writeLock();
            contend(number < 1, () -> new InterProcessMutex(client, "/mutex").acquire(1, TimeUnit.HOURS));
            contend(number < 2, () -> side.acquire(1, TimeUnit.HOURS));
            contend(number < 2, () -> new InterProcessSemaphoreV2(client, "/semaphore", 2).acquire());
            if (number == 0) {
                System.out.printf("0x%x%n", client.getZookeeperClient().getZooKeeper().getSessionId());
            }
        }
        System.in.read();
        System.exit(0);
    }

    private static void contend(boolean isFree, Callable<Object> acquire) throws Exception {
        var task = new java.util.concurrent.FutureTask<>(acquire);
        new Thread(task).start();
        if (isFree) {
            task.get();
        }
    }
}
