import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/** An idempotent producer: {@code ADDRESS NAME TOPIC PARTITIONS [with-kafka]}, until standard input ends. See load.py. */
public final class Load {
    private static volatile boolean leaving;

    public static void main(String[] arguments) throws Exception {
        String name = arguments[1];
        String topic = arguments[2];
        int partitions = Integer.parseInt(arguments[3]);
        Thread reader = new Thread(() -> {
            try {
                System.in.readAllBytes();
            } catch (java.io.IOException closed) {
                // That is an end, too.
            }
            leaving = true;
        });
        reader.setDaemon(true);
        reader.start();
        Map<String, Object> settings = Map.of("bootstrap.servers", arguments[0], "enable.idempotence", true,
            "request.timeout.ms", 5_000, "delivery.timeout.ms", 600_000, "max.block.ms", 600_000,
            "max.in.flight.requests.per.connection", arguments.length > 4 ? 1 : 5);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            for (int number = 0; !leaving; number++) {
                String value = name + "-" + number % partitions + ":" + number;
                note("produced", name, topic, value, "");
                producer.send(new ProducerRecord<>(topic, number % partitions, null, value), (where, error) -> {
                    if (error != null) {
                        error.printStackTrace();
                        Runtime.getRuntime().halt(1);
                    } else if (where.hasOffset()) {
                        note("acked", name, topic, value,
                            ",\"partition\":" + where.partition() + ",\"offset\":" + where.offset());
                    }
                });
                Thread.sleep(20);
            }
        }
    }

    private static synchronized void note(String event, String name, String topic, String value, String more) {
        System.out.printf("{\"event\":\"%s\",\"client\":\"%s\",\"at\":%d,\"topic\":\"%s\",\"value\":\"%s\"%s}%n",
            event, name, ChronoUnit.MICROS.between(Instant.EPOCH, Instant.now()), topic, value, more);
        System.out.flush();
    }
}
