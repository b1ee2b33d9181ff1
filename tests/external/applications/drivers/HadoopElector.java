import java.util.Arrays;
import org.apache.hadoop.ha.ActiveStandbyElector;
import org.apache.hadoop.util.ZKUtil;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.server.auth.DigestAuthenticationProvider;

/**
 * Joins an election the way Hadoop's ZKFailoverController (ZKFC) does, and prints each callback.
 * hadoop.py starts it with two arguments: the connect string and the candidate's name.
 */
public class HadoopElector implements ActiveStandbyElector.ActiveStandbyElectorCallback {
    private static final String CREDENTIALS = "hdfs:secret";
    // The defaults of ZKFC.
    private static final int SESSION_MILLIS = 10_000;
    private static final int RETRIES = 3;
    private static final int READS_MAX = 7_200;

    private volatile boolean isActive;

    public static void main(String[] arguments) throws Exception {
        byte[] name = arguments[1].getBytes();
        var acl = ZKUtil.parseACLs("digest:" + DigestAuthenticationProvider.generateDigest(CREDENTIALS) + ":rwcda");
        var auth = ZKUtil.parseAuth("digest:" + CREDENTIALS);

        var node = new HadoopElector();
        var elector =
                new ActiveStandbyElector(arguments[0], SESSION_MILLIS, "/hadoop-ha/cluster", acl, auth, node, RETRIES, null);
        elector.ensureParentZNode();
        elector.joinElection(name);

        for (int read = 0; read < READS_MAX; read++) {
            try {
                if (node.isActive && Arrays.equals(elector.getActiveData(), name)) {
                    System.out.println("holds the lock");
                }
            } catch (KeeperException | ActiveStandbyElector.ActiveNotFoundException error) {
                System.out.println("cannot read the lock: " + error);
            }
            Thread.sleep(500);
        }
    }

    private void enter(String role) {
        isActive = role.equals("active");
        System.out.println("role " + role + " " + System.nanoTime());
    }

    @Override
    public void becomeActive() {
        enter("active");
    }

    @Override
    public void becomeStandby() {
        enter("standby");
    }

    @Override
    public void enterNeutralMode() {
        enter("neutral");
    }

    @Override
    public void fenceOldActive(byte[] name) {
        enter("fencing");
        System.out.println("fences " + new String(name));
    }

    @Override
    public void notifyFatalError(String message) {
        enter("failed");
        System.out.println("fatal error: " + message);
    }
}
