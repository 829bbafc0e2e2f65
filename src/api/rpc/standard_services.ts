// gRPC's health and reflection services, for probes and for tools such as grpcurl. Their requests are
// small, so Connect reads them itself. Source: doc/health-checking.md and doc/server-reflection.md in
// github.com/grpc/grpc.

import { setTimeout as sleep } from "node:timers/promises";
import { createRegistry, type DescFile, type MessageInitShape, toBinary } from "@bufbuild/protobuf";
import { FileDescriptorProtoSchema } from "@bufbuild/protobuf/wkt";
import { Code, ConnectError, createConnectRouter } from "@connectrpc/connect";
import type { UniversalHandler } from "@connectrpc/connect/protocol";
import { compressionGzip } from "@connectrpc/connect-node";
import { Health, HealthCheckResponse_ServingStatus as Status } from "./health.gen.ts";
import { PyralogService } from "./pyralog.gen.ts";
import {
  ServerReflection,
  type ServerReflectionRequest,
  type ServerReflectionResponseSchema,
} from "./reflection.gen.ts";

/** The only method that needs no login, because a Kubernetes probe cannot send one. */
export const healthCheckPath = `/${Health.typeName}/${Health.method.check.name}`;

/** A request has one name of a service, a symbol or a file. */
const requestBytesMax = 1024;
const watchIntervalMs = 1000;
const services = [PyralogService, Health, ServerReflection];

/** The file first, and then everything that it imports. */
function withImports(file: DescFile): DescFile[] {
  return [...new Set([file, ...file.dependencies.flatMap(withImports)])];
}

const files = services.flatMap(({ file }) => withImports(file));
const registry = createRegistry(...files);

/** Returns the handlers by path. */
export function standardHandlers(isReady: () => boolean): ReadonlyMap<string, UniversalHandler> {
  const statusOf = (service: string): Status => {
    if (service !== "" && service !== PyralogService.typeName) return Status.SERVICE_UNKNOWN;
    return isReady() ? Status.SERVING : Status.NOT_SERVING;
  };
  const router = createConnectRouter({
    connect: false,
    grpcWeb: false,
    readMaxBytes: requestBytesMax,
    acceptCompression: [compressionGzip],
    compressMinBytes: Number.POSITIVE_INFINITY,
  });
  router.service(Health, {
    check({ service }) {
      const status = statusOf(service);
      if (status !== Status.SERVICE_UNKNOWN) return { status };
      const message = `unknown service. Check "${PyralogService.typeName}", or an empty name.`;
      throw new ConnectError(message, Code.NotFound);
    },
    list: () => ({
      statuses: Object.fromEntries(
        ["", PyralogService.typeName].map((name) => [name, { status: statusOf(name) }]),
      ),
    }),
    async *watch({ service }, { signal }) {
      for (let sent: Status | null = null; ;) {
        const status = statusOf(service);
        if (status !== sent) yield { status };
        sent = status;
        await sleep(watchIntervalMs, null, { signal }).catch(() => signal.throwIfAborted());
      }
    },
  });
  router.service(ServerReflection, {
    async *serverReflectionInfo(requests, { signal }) {
      const iterator = requests[Symbol.asyncIterator]();
      // Connect does not interrupt a read, and grpcurl keeps this stream open until it exits.
      // A race with one promise for the signal would keep every request until the stream ends.
      let interrupt: (reason: unknown) => void = () => {};
      signal.addEventListener("abort", () => interrupt(signal.reason));
      for (;;) {
        signal.throwIfAborted();
        const read = Promise.withResolvers<IteratorResult<ServerReflectionRequest>>();
        interrupt = read.reject;
        iterator.next().then(read.resolve, read.reject);
        const next = await read.promise;
        if (next.done === true) return;
        const request = next.value;
        yield {
          validHost: request.host,
          originalRequest: request,
          messageResponse: reflect(request),
        };
      }
    },
  });
  // Many clients still call v1alpha, which has the same messages.
  return new Map(
    router.handlers.flatMap((handler) => [
      [handler.requestPath, handler],
      [handler.requestPath.replace("reflection.v1.", "reflection.v1alpha."), handler],
    ]),
  );
}

type Reflection = NonNullable<
  MessageInitShape<typeof ServerReflectionResponseSchema>["messageResponse"]
>;

function reflect({ messageRequest: request }: ServerReflectionRequest): Reflection {
  if (request.case === "listServices") {
    const service = services.map(({ typeName }) => ({ name: typeName }));
    return { case: "listServicesResponse", value: { service } };
  }
  if (request.case === "fileByFilename")
    return describe(files.find(({ proto }) => proto.name === request.value));
  if (request.case === "fileContainingSymbol") {
    // The registry has no methods or fields, so these are found by their parent.
    const parent = request.value.replace(/\.\w+$/, "");
    return describe((registry.get(request.value) ?? registry.get(parent))?.file);
  }
  if (
    request.case === "allExtensionNumbersOfType" &&
    registry.getMessage(request.value) !== undefined
  )
    return { case: "allExtensionNumbersResponse", value: { baseTypeName: request.value } };
  return describe(undefined);
}

function describe(file: DescFile | undefined): Reflection {
  if (file === undefined) {
    const errorMessage = "no such file, symbol or extension. List the services first.";
    return { case: "errorResponse", value: { errorCode: Code.NotFound, errorMessage } };
  }
  const fileDescriptorProto = withImports(file).map(({ proto }) =>
    toBinary(FileDescriptorProtoSchema, proto),
  );
  return { case: "fileDescriptorResponse", value: { fileDescriptorProto } };
}
