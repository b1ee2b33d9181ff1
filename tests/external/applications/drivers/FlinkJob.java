import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.flink.api.common.functions.MapFunction;
import org.apache.flink.api.common.state.CheckpointListener;
import org.apache.flink.api.common.state.ListState;
import org.apache.flink.api.common.state.ListStateDescriptor;
import org.apache.flink.api.common.typeinfo.Types;
import org.apache.flink.configuration.GlobalConfiguration;
import org.apache.flink.runtime.state.FunctionInitializationContext;
import org.apache.flink.runtime.state.FunctionSnapshotContext;
import org.apache.flink.streaming.api.checkpoint.CheckpointedFunction;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.flink.streaming.api.functions.sink.v2.DiscardingSink;

/**
 * Submits a Flink job that counts records, and exits. flink.py starts it with one argument, the
 * directory that contains Flink's config.yaml.
 */
public class FlinkJob {
    public static void main(String[] arguments) throws Exception {
        var job = new StreamExecutionEnvironment(GlobalConfiguration.loadConfiguration(arguments[0]));
        job.fromSequence(1, 100_000).map(new Counter()).sinkTo(new DiscardingSink<>());
        job.executeAsync("count");
        System.exit(0);
    }

    /** Prints its count at startup, and the count stored in each completed checkpoint. */
    public static class Counter implements MapFunction<Long, Long>, CheckpointedFunction, CheckpointListener {
        private final Map<Long, Long> countByCheckpoint = new HashMap<>();
        private transient ListState<Long> state;
        private long count;

        @Override
        public void initializeState(FunctionInitializationContext context) throws Exception {
            state = context.getOperatorStateStore().getListState(new ListStateDescriptor<>("count", Types.LONG));
            state.get().forEach(restored -> count = restored);
            System.out.println("job started at record " + count);
        }

        @Override
        public Long map(Long record) throws InterruptedException {
            Thread.sleep(100);
            return ++count;
        }

        @Override
        public void snapshotState(FunctionSnapshotContext context) throws Exception {
            state.update(List.of(count));
            countByCheckpoint.put(context.getCheckpointId(), count);
        }

        @Override
        public void notifyCheckpointComplete(long id) {
            System.out.println("checkpoint " + id + " completed at record " + countByCheckpoint.remove(id));
        }
    }
}
