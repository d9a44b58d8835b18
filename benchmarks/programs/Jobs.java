import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.time.Duration;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serde;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.utils.Bytes;
import org.apache.kafka.streams.*;
import org.apache.kafka.streams.kstream.*;
import org.apache.kafka.streams.state.KeyValueStore;
import org.apache.kafka.streams.state.WindowStore;

/** The jobs with Kafka Streams, with the arguments of streams_jobs.py, and then more settings as NAME=VALUE. */
public class Jobs {
    static final ObjectMapper MAPPER = new ObjectMapper();
    static final Serde<ObjectNode> JSON = Serdes.serdeFrom(
        (topic, value) -> {
            try {
                return value == null ? null : MAPPER.writeValueAsBytes(value);
            } catch (IOException error) {
                throw new UncheckedIOException(error);
            }
        },
        (topic, data) -> {
            try {
                return data == null ? null : (ObjectNode) MAPPER.readTree(data);
            } catch (IOException error) {
                throw new UncheckedIOException(error);
            }
        });

    static ObjectNode total(long count, double sum) {
        return MAPPER.createObjectNode().put("count", count).put("sum", sum);
    }

    public static void main(String[] args) {
        Properties config = new Properties();
        config.put("bootstrap.servers", args[1]);
        config.put("application.id", args[2]);
        config.put("processing.guarantee", args[3]);
        config.put("commit.interval.ms", args[4]);
        config.put("state.dir", args[5]);
        for (int at = 7; at < args.length; at++) {
            String[] setting = args[at].split("=");
            config.put(setting[0], setting[1]);
        }
        String sink = args[2] + ".out";
        StreamsBuilder builder = new StreamsBuilder();
        KStream<String, ObjectNode> orders = builder.stream(args[6], Consumed.with(Serdes.String(), JSON));
        if (args[0].equals("filter")) {
            orders.filter((key, order) -> order.get("status").asText().equals("paid"))
                .mapValues(order -> order.put("net", order.get("amount").asDouble() * 0.8))
                .to(sink, Produced.with(Serdes.String(), JSON));
        } else if (args[0].equals("totals")) {
            orders.groupByKey()
                .aggregate(
                    () -> total(0, 0),
                    (key, order, t) -> total(
                        t.get("count").asLong() + 1, t.get("sum").asDouble() + order.get("amount").asDouble())
                        .put("sent", order.path("sent").asText()),
                    Materialized.<String, ObjectNode, KeyValueStore<Bytes, byte[]>>as("totals")
                        .withKeySerde(Serdes.String()).withValueSerde(JSON))
                .toStream()
                .to(sink, Produced.with(Serdes.String(), JSON));
        } else {
            orders.groupByKey()
                .windowedBy(TimeWindows.ofSizeAndGrace(Duration.ofMinutes(1), Duration.ofSeconds(10)))
                .aggregate(
                    () -> total(0, 0),
                    (key, order, t) -> total(
                        t.get("count").asLong() + 1, t.get("sum").asDouble() + order.get("amount").asDouble()),
                    Materialized.<String, ObjectNode, WindowStore<Bytes, byte[]>>as("totals")
                        .withKeySerde(Serdes.String()).withValueSerde(JSON))
                .toStream()
                .map((window, t) -> KeyValue.pair(window.key() + "@" + window.window().start(), t))
                .to(sink, Produced.with(Serdes.String(), JSON));
        }
        new KafkaStreams(builder.build(), config).start();
    }
}
