import org.apache.hadoop.hive.conf.HiveConf;
import org.apache.hadoop.hive.ql.lockmgr.HiveLock;
import org.apache.hadoop.hive.ql.lockmgr.HiveLockManager;
import org.apache.hadoop.hive.ql.lockmgr.HiveLockManagerCtx;
import org.apache.hadoop.hive.ql.lockmgr.HiveLockMode;
import org.apache.hadoop.hive.ql.lockmgr.HiveLockObject;
import org.apache.hadoop.hive.ql.lockmgr.LockException;
import org.apache.hadoop.hive.ql.lockmgr.zookeeper.ZooKeeperHiveLockManager;

/**
 * Requests an exclusive Hive lock until it is granted, and never releases it. Meanwhile it takes
 * and releases a shared lock on a table of its own, as queries do, and prints each outcome.
 *
 * hive.py starts it with two arguments: the connect string and the name of that table.
 */
public class HiveLocks {
    private static final int QUERIES_MAX = 7_200;

    public static void main(String[] arguments) throws Exception {
        var settings = new HiveConf();
        settings.set("hive.zookeeper.quorum", arguments[0]);
        // By default, Hive retries a denied lock for 100 minutes.
        settings.set("hive.lock.numretries", "1");
        var manager = new ZooKeeperHiveLockManager();
        manager.setContext(new HiveLockManagerCtx(settings));

        HiveLock exclusive = null;
        for (int query = 0; query < QUERIES_MAX; query++) {
            if (exclusive == null) {
                exclusive = lock(manager, "customers", HiveLockMode.EXCLUSIVE);
                System.out.println(exclusive == null ? "lock denied" : "lock acquired");
            }
            System.out.println(runQuery(manager, arguments[1]) ? "query finished" : "query refused");
            Thread.sleep(500);
        }
    }

    private static boolean runQuery(HiveLockManager manager, String table) {
        try {
            HiveLock shared = lock(manager, table, HiveLockMode.SHARED);
            if (shared != null) {
                manager.unlock(shared);
            }
            return shared != null;
        } catch (LockException error) {
            error.printStackTrace();
            return false;
        }
    }

    private static HiveLock lock(HiveLockManager manager, String table, HiveLockMode mode) throws LockException {
        var owner = new HiveLockObject.HiveLockObjectData("query", "0", "IMPLICIT", "query of " + table);
        // Without `keepAlive` the znode is ephemeral, so the lock depends on the session.
        return manager.lock(new HiveLockObject("shop/" + table, owner), mode, false);
    }
}
