import com.fasterxml.jackson.core.JsonFactory;
import com.fasterxml.jackson.core.JsonToken;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Produced;

/** Adds the field `row` to each JSON object, with the value that the topic `table` has for the record's key. */
public class Lookup {
    private static final JsonFactory JSON = new JsonFactory();
    private static final byte[] FIELD = ",\"row\":".getBytes(StandardCharsets.UTF_8);

    public static void main(String[] arguments) {
        var bytes = Serdes.ByteArray();
        var builder = new StreamsBuilder();
        var table = builder.table("table", Consumed.with(bytes, bytes));
        builder.stream("in", Consumed.with(bytes, bytes))
            .join(table, Lookup::withRow)
            .to("out", Produced.with(bytes, bytes));
        Streams.run(builder, arguments);
    }

    /** Like `builtin:enrich`, it checks both values, and keeps their bytes. That is faster than building trees. */
    private static byte[] withRow(byte[] value, byte[] row) {
        checkObject(value);
        checkObject(row);
        var joined = ByteBuffer.allocate(value.length + FIELD.length + row.length);
        return joined.put(value, 0, value.length - 1).put(FIELD).put(row).put((byte) '}').array();
    }

    private static void checkObject(byte[] json) {
        try (var parser = JSON.createParser(json)) {
            if (parser.nextToken() != JsonToken.START_OBJECT) {
                throw new IOException("the value is not a JSON object");
            }
            parser.skipChildren();
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }
}
