import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import com.fasterxml.jackson.databind.node.TextNode;
import java.io.DataInputStream;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.EnumMap;
import java.util.HashMap;
import java.util.Map;
import java.util.stream.StreamSupport;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.message.ApiMessageType;
import org.apache.kafka.common.message.RequestHeaderData;
import org.apache.kafka.common.message.ResponseHeaderData;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.common.protocol.ByteBufferAccessor;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.requests.RequestUtils;

/** A broker, with the ids of its topics. Requests and responses are JSON, as Kafka's own converters write it. */
final class Server {
    /** The versions that a broker serves of an API. */
    record Versions(short oldest, short newest) {
        /** Returns the versions that both brokers serve. */
        Versions with(Versions other) {
            return new Versions((short) Math.max(oldest, other.oldest), (short) Math.min(newest, other.newest));
        }
    }

    /** May do everything. As for all users, the password is the name. */
    static final String ADMIN = "admin";
    private static final int PATIENCE_MS = 1000 * Integer.parseInt(System.getenv("PATIENCE_SECONDS"));
    /** Stands for the id of a topic that does not exist. */
    private static final String NO_ID = "AAAAAAAAAAAAAAAAAAAB7Q";

    final String name;
    private final int port;
    private final Map<String, String> idsByTopic = new HashMap<>();
    private final Map<String, String> topicsById = new HashMap<>();

    Server(String name, int port) {
        this.name = name;
        this.port = port;
        idsByTopic.put("", Uuid.ZERO_UUID.toString());
    }

    /** Returns the versions of each API that both brokers serve. */
    static Map<ApiKeys, Versions> common(Server one, Server other) throws IOException {
        try (Connection ofOne = one.new Connection(ADMIN); Connection ofOther = other.new Connection(ADMIN)) {
            Map<ApiKeys, Versions> common = ofOne.versions(), served = ofOther.versions();
            common.keySet().retainAll(served.keySet());
            common.replaceAll((api, versions) -> versions.with(served.get(api)));
            return common;
        }
    }

    /** Creates topics, and learns the ids of all that there are. Returns when every partition has a leader. */
    void createTopics(Connection admin, ArrayNode topics) throws IOException, InterruptedException {
        // A broker that has just started is not used for partitions.
        until("broker", () -> !admin.call(ApiKeys.METADATA, (short) 12, "{topics: []}").get("brokers").isEmpty());
        JsonNode created = admin.call(ApiKeys.CREATE_TOPICS, (short) 7, Json.object().set("topics", topics));
        for (JsonNode topic : created.get("topics")) {
            if (topic.get("errorCode").asInt() != Errors.NONE.code()) {
                throw new IOException(name + " refuses a topic: " + topic);
            }
        }
        until("topics with leaders", () -> {
            JsonNode all = admin.call(ApiKeys.METADATA, (short) 12, "{topics: null}").get("topics");
            for (JsonNode topic : all) {
                idsByTopic.put(topic.get("name").asText(), topic.get("topicId").asText());
                topicsById.put(topic.get("topicId").asText(), topic.get("name").asText());
            }
            return all.findValues("leaderId").stream().allMatch(leader -> leader.asInt() >= 0)
                && StreamSupport.stream(topics.spliterator(), false).allMatch(topic -> idsByTopic.containsKey(topic.get("name").asText()));
        });
    }

    interface Condition {
        boolean holds() throws IOException;
    }

    void until(String what, Condition condition) throws IOException, InterruptedException {
        long deadline = System.currentTimeMillis() + PATIENCE_MS;
        while (!condition.holds()) {
            if (System.currentTimeMillis() > deadline) {
                throw new IOException(name + " has no " + what + " after " + PATIENCE_MS + " ms");
            }
            Thread.sleep(20);
        }
    }

    /** Returns the name of the topic with this id. Answers show names, because each server chooses its own ids. */
    String topicOf(String id) {
        return id.equals(Uuid.ZERO_UUID.toString()) ? "" : topicsById.getOrDefault(id, "unknown");
    }

    /** A connection on which a user has logged in. */
    final class Connection implements AutoCloseable {
        private final Socket socket = new Socket();
        private int correlationId;

        Connection(String user) throws IOException {
            this(user, PATIENCE_MS);
        }

        /** Waits no longer than this for an answer. */
        Connection(String user, int timeoutMs) throws IOException {
            socket.connect(new InetSocketAddress("127.0.0.1", port), PATIENCE_MS);
            socket.setSoTimeout(timeoutMs);
            socket.setTcpNoDelay(true);
            call(ApiKeys.SASL_HANDSHAKE, (short) 1, "{mechanism: 'PLAIN'}");
            byte[] login = ("\0" + user + "\0" + user).getBytes(StandardCharsets.UTF_8);
            ObjectNode request = Json.object().put("authBytes", login);
            JsonNode answer = call(ApiKeys.SASL_AUTHENTICATE, (short) 2, request);
            if (answer.get("errorCode").asInt() != Errors.NONE.code()) {
                throw new IOException(name + ": " + user + " can't log in: " + answer);
            }
        }

        Map<ApiKeys, Versions> versions() throws IOException {
            Map<ApiKeys, Versions> versions = new EnumMap<>(ApiKeys.class);
            for (JsonNode api : call(ApiKeys.API_VERSIONS, (short) 2, "{}").get("apiKeys")) {
                short key = (short) api.get("apiKey").asInt();
                if (ApiKeys.hasId(key)) {
                    short oldest = (short) api.get("minVersion").asInt(), newest = (short) api.get("maxVersion").asInt();
                    // Produce is offered from 0 on, but served from 3 on: Kafka has no messages for the versions before.
                    oldest = (short) Math.max(oldest, ApiKeys.forId(key).messageType.lowestSupportedVersion());
                    versions.put(ApiKeys.forId(key), new Versions(oldest, newest));
                }
            }
            return versions;
        }

        JsonNode call(ApiKeys api, short version, String request) throws IOException {
            return call(api, version, Json.parse(request));
        }

        JsonNode call(ApiKeys api, short version, JsonNode fields) throws IOException {
            send(api, version, fields);
            return Json.write(receive(api, version), version);
        }

        /** Sends a request. Missing fields get their defaults, and fields that this version does not have are left out. */
        void send(ApiKeys api, short version, JsonNode fields) throws IOException {
            ObjectNode request = (ObjectNode) Json.write(api.messageType.newRequest(), version);
            withIds(fields).properties().stream().filter(field -> request.has(field.getKey()))
                .forEach(field -> request.set(field.getKey(), field.getValue()));
            ApiMessage message = Json.read(api.messageType.newRequest().getClass(), request, version);
            short headerVersion = api.requestHeaderVersion(version);
            RequestHeaderData header = new RequestHeaderData().setRequestApiKey(api.id).setRequestApiVersion(version)
                .setCorrelationId(++correlationId).setClientId("access");
            ByteBuffer bytes = RequestUtils.serialize(header, headerVersion, message, version);
            ByteBuffer frame = ByteBuffer.allocate(4 + bytes.remaining()).putInt(bytes.remaining()).put(bytes);
            socket.getOutputStream().write(frame.array());
        }

        /** Receives the answer to the last request. */
        ApiMessage receive(ApiKeys api, short version) throws IOException {
            DataInputStream input = new DataInputStream(socket.getInputStream());
            byte[] frame = new byte[input.readInt()];
            input.readFully(frame);
            ByteBufferAccessor readable = new ByteBufferAccessor(ByteBuffer.wrap(frame));
            int received = new ResponseHeaderData(readable, api.responseHeaderVersion(version)).correlationId();
            if (received != correlationId) {
                throw new IOException(name + " answers request " + received + " and not " + correlationId);
            }
            ApiMessage response = ApiMessageType.fromApiKey(api.id).newResponse();
            response.read(readable, version);
            return response;
        }

        @Override
        public void close() throws IOException {
            socket.close();
        }
    }

    /** Replaces texts like `@orders` by the id of that topic, and `@` by the zero id, which means no topic. */
    private JsonNode withIds(JsonNode node) {
        return Json.mapTexts(node, text ->
            text.startsWith("@") ? TextNode.valueOf(idsByTopic.getOrDefault(text.substring(1), NO_ID)) : TextNode.valueOf(text));
    }
}
