import java.time.Duration;
import java.util.HashMap;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.typeinfo.TypeInformation;
import org.apache.flink.api.common.typeinfo.Types;
import org.apache.flink.api.java.tuple.Tuple4;
import org.apache.flink.streaming.api.operators.AbstractStreamOperator;
import org.apache.flink.streaming.api.operators.OneInputStreamOperator;
import org.apache.flink.streaming.api.watermark.Watermark;
import org.apache.flink.streaming.api.windowing.assigners.TumblingEventTimeWindows;
import org.apache.flink.streaming.runtime.streamrecord.StreamRecord;

/** As `AccessLog`, but writes the totals of each status and closed minute to `out`. */
public class ClosedWindows {
    /** The status, the window's start, the count and the bytes. */
    private static final TypeInformation<Tuple4<Integer, Long, Long, Long>> TOTALS =
        Types.TUPLE(Types.INT, Types.LONG, Types.LONG, Types.LONG);

    public static void main(String[] arguments) throws Exception {
        var lines = AccessLog.parsedLines(arguments, WatermarkStrategy.forMonotonousTimestamps());
        lines.transform("combine", TOTALS, new Combiner())
            .keyBy(totals -> totals.f0, Types.INT)
            .window(TumblingEventTimeWindows.of(Duration.ofMillis(LogLine.WINDOW_MS)))
            .reduce((one, other) -> Tuple4.of(one.f0, one.f1, one.f2 + other.f2, one.f3 + other.f3))
            .sinkTo(AccessLog.sink(arguments, "out", (totals, context, time) -> AccessLog.record(
                "out", totals.f0.toString(), LogLine.window(totals.f0, totals.f1, totals.f2, totals.f3))));
        // With the default of 200 ms, the last windows would more often miss a checkpoint.
        lines.getExecutionConfig().setAutoWatermarkInterval(50);
        lines.getExecutionEnvironment().execute(arguments[1]);
    }

    /** Adds up before the shuffle. It passes its totals on before each checkpoint, so it needs no state. */
    private static final class Combiner extends AbstractStreamOperator<Tuple4<Integer, Long, Long, Long>>
        implements OneInputStreamOperator<Tuple4<String, String, Integer, Long>, Tuple4<Integer, Long, Long, Long>> {
        /** The count and the bytes. A key is the window's start plus the status, which is less than its length. */
        private final HashMap<Long, long[]> partials = new HashMap<>();

        @Override
        public void processElement(StreamRecord<Tuple4<String, String, Integer, Long>> line) {
            var key = LogLine.windowStart(line.getTimestamp()) + line.getValue().f2;
            var partial = partials.computeIfAbsent(key, absent -> new long[2]);
            partial[0]++;
            partial[1] += line.getValue().f3;
        }

        @Override
        public void processWatermark(Watermark watermark) throws Exception {
            flush();
            super.processWatermark(watermark);
        }

        @Override
        public void prepareSnapshotPreBarrier(long checkpoint) {
            flush();
        }

        private void flush() {
            partials.forEach((key, partial) -> {
                var start = LogLine.windowStart(key);
                var totals = Tuple4.of((int) (key - start), start, partial[0], partial[1]);
                output.collect(new StreamRecord<>(totals, start));
            });
            partials.clear();
        }
    }
}
