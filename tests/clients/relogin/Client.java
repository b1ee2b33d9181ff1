import org.apache.zookeeper.ZooKeeper;

/** Logs in, watches a protected znode, and prints the path of its event. */
public class Client {
    public static void main(String[] arguments) throws Exception {
        ZooKeeper client = new ZooKeeper(arguments[0], 60_000, event -> {
            if (event.getPath() != null) {
                System.out.println(event.getPath());
            }
        });
        client.addAuthInfo("digest", "owner:secret".getBytes());
        while (System.in.read() >= 0) {
            client.getData("/secret", true, null);
            System.out.println("watching");
        }
    }
}
