// The application of own_client.ts. It takes TOPIC PARTITION_COUNT BOOTSTRAP..., and logs
// "ROLE PARTITION OFFSET NUMBER TIME" for each record that a role has completed. SIGUSR2 stops the
// writes, and SIGTERM closes the clients, after which it must exit by itself.

import { Client, type Received, UnreachableError } from "../../../../src/client/client.ts";

const [topic = "", partitionCount, ...bootstrap] = process.argv.slice(2);
const connect = () => new Client({ bootstrap });
const writer = connect();
const member = connect();
const worker = connect();

function log(role: string, partition: number, offset: number, number: number): void {
  console.log(role, `${partition} ${offset} ${number} ${Date.now()}`);
}

const producer = writer.producer();
let sentCount = 0;
const timer = setInterval(() => {
  for (let partition = 0; partition < Number(partitionCount); partition += 1) {
    const number = sentCount++;
    producer.enqueue({ topic, partition, value: `${number}` }, (error, delivered) => {
      if (delivered !== null) return log("producer", partition, delivered.offset, number);
      if (error instanceof UnreachableError) return;
      console.error(error);
      process.exit(1);
    });
  }
}, 100);

process.once("SIGUSR2", () => {
  clearInterval(timer);
  void writer.close().then(() => console.log(`sent ${sentCount}`));
});
process.once("SIGTERM", () => void Promise.all([member.close(), worker.close()]));

const logAs =
  (role: string) =>
  ({ partition, offset, value }: Received<number>) =>
    log(role, partition, offset, value);

await Promise.all([
  member.topic<number>(topic).consume(`${topic}-group`, logAs("group")),
  worker.queue<number>(topic).work(logAs("queue")),
]);
