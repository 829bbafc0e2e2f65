// Uses a client from OpenAPI Generator. Usage: java Example URL

import java.util.Map;
import org.openapitools.client.ApiClient;
import org.openapitools.client.api.*;
import org.openapitools.client.model.*;

public class Example {
  public static void main(String[] args) throws Exception {
    // The default timeout of 10 s is shorter than a poll's wait.
    var client = new ApiClient().setBasePath(args[0]).setReadTimeout(60_000);
    var records = new RecordsApi(client);
    var groups = new GroupsApi(client);

    new TopicsApi(client).createTopic(new CreateTopicRequest().name("java").partitions(1)).execute();
    var request =
        new ProduceRequest()
            .addRecordsItem(new ProducerRecord().key("a").value("tea"))
            .addRecordsItem(new ProducerRecord().key("b").value(Map.of("amount", 2)));
    var produced = records.produce("java", request).idempotencyKey("order-1").execute();
    Long offset = produced.getOffsets().get(1).getOffset();
    System.out.println("produced " + offset);

    System.out.println("read " + records.consume("java").execute().getRecords().get(0).getValue());

    var poll = groups.poll("java", new PollRequest().topic("java").waitMs(30_000)).execute();
    System.out.println("polled " + poll.getRecords().size());
    groups.acknowledge("java", new AcknowledgeRequest().lease(poll.getLease())).execute();
    System.out.println("lag " + groups.getGroupLag("java").execute().getLag());
  }
}
