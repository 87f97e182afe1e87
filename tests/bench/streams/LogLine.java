import java.nio.charset.StandardCharsets;
import java.time.OffsetDateTime;
import java.time.format.DateTimeFormatter;
import java.util.Locale;
import java.util.regex.Pattern;

/** A parsed line of an access log, for Kafka Streams and for Flink. `json` is as `builtin:access-log-parser` writes it. */
record LogLine(String client, int status, long bytes, String json) {
    static final long WINDOW_MS = 60_000;
    private static final Pattern COMBINED = Pattern.compile(
        "([^ ]++) [^ ]++ ([^ ]++) \\[([^\\]]++)\\] \"([A-Z]++) ([^ ?]++)(?:\\?([^ ]*+))? ([^\"]++)\" "
            + "(\\d{3}) (\\d++|-) \"([^\"]*+)\" \"([^\"]*+)\"?");
    private static final DateTimeFormatter TIME = DateTimeFormatter.ofPattern("dd/MMM/yyyy:HH:mm:ss Z", Locale.US);

    /** Returns null if the line is not in the combined log format. */
    static LogLine parse(byte[] line) {
        var parts = COMBINED.matcher(new String(line, StandardCharsets.UTF_8));
        if (!parts.matches()) {
            return null;
        }
        var client = parts.group(1);
        var time = OffsetDateTime.parse(parts.group(3), TIME);
        var status = Integer.parseInt(parts.group(8));
        var size = optional(parts.group(9));
        var bytes = size == null ? 0 : Long.parseLong(size);
        var json = new StringBuilder(2 * line.length);
        text(json.append("{\"client\":"), client);
        text(json.append(",\"user\":"), optional(parts.group(2)));
        text(json.append(",\"time\":"), DateTimeFormatter.ISO_OFFSET_DATE_TIME.format(time));
        json.append(",\"time_ms\":").append(time.toEpochSecond() * 1000);
        text(json.append(",\"method\":"), parts.group(4));
        text(json.append(",\"path\":"), parts.group(5));
        text(json.append(",\"query\":"), parts.group(6));
        text(json.append(",\"protocol\":"), parts.group(7));
        json.append(",\"status\":").append(status).append(",\"bytes\":").append(bytes);
        text(json.append(",\"referrer\":"), optional(parts.group(10)));
        text(json.append(",\"agent\":"), optional(parts.group(11)));
        return new LogLine(client, status, bytes, json.append('}').toString());
    }

    /** Returns an output of the job, as `builtin:aggregate` writes it. */
    static String totals(long count, long bytes) {
        return "{\"bytes\":" + bytes + ",\"n\":" + count + "}";
    }

    static long windowStart(long time) {
        return time - time % WINDOW_MS;
    }

    /** Returns the result of a closed window, as `builtin:aggregate` writes it. */
    static String window(long status, long start, long count, long bytes) {
        return "{\"status\":" + status + ",\"start\":" + start + ",\"end\":" + (start + WINDOW_MS)
            + ",\"bytes\":" + bytes + ",\"n\":" + count + "}";
    }

    private static String optional(String field) {
        return field.isEmpty() || field.equals("-") ? null : field;
    }

    private static void text(StringBuilder json, String text) {
        if (text == null) {
            json.append("null");
            return;
        }
        json.append('"');
        var copied = 0;
        for (var at = 0; at < text.length(); at++) {
            var character = text.charAt(at);
            if (character < ' ' || character == '"' || character == '\\') {
                json.append(text, copied, at).append(String.format("\\u%04x", (int) character));
                copied = at + 1;
            }
        }
        json.append(copied == 0 ? text : text.substring(copied)).append('"');
    }
}
