import java.util.List;
import org.apache.spark.SparkConf;
import org.apache.spark.api.java.JavaSparkContext;

/** Runs a small job every second, and prints its outcome. spark.py passes the cluster's URL. */
public class SparkJobs {
    private static final int JOBS_MAX = 3_600;

    public static void main(String[] arguments) throws InterruptedException {
        var settings = new SparkConf()
                .set("spark.ui.enabled", "false")
                .set("spark.executor.memory", "512m")
                .set("spark.executor.extraJavaOptions", "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC");

        try (var spark = new JavaSparkContext(arguments[0], "count", settings)) {
            for (int job = 0; job < JOBS_MAX; job++) {
                try {
                    long count = spark.parallelize(List.of(1, 2, 3), 1).count();
                    System.out.println(count == 3 ? "job finished" : "job failed with the count " + count);
                } catch (Exception error) {
                    System.out.println("job failed: " + error);
                }
                Thread.sleep(1_000);
            }
        }
    }
}
