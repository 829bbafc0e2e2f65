// Shows where the records of a partition are stored.

import { useApi } from "../api/queries.ts";
import { Faults } from "../cluster/faults.tsx";
import { partitionOptions } from "../records/controls.tsx";
import type { PartitionsProps } from "../topics/partitions_tab.tsx";
import { strategies } from "../topics/strategies.ts";
import { Select } from "../ui/forms.tsx";
import { Card, Failure, Loaded, Notice } from "../ui/layout.tsx";
import { useParams } from "../ui/location.ts";
import { PlacementMap } from "./placement_map.tsx";

export function PlacementTab({ topic, partitionCount, partitions }: PartitionsProps) {
  const [view, update] = useParams({ partition: "0" });
  const partition = Number(view.partition);
  const placement = useApi(
    "GET /v1/topics/:topic/partitions/:partition/placement",
    { params: { topic, partition } },
    1000,
  );
  const nodes = useApi("GET /v1/nodes", {}, 1000);
  const storage = useApi("GET /v1/topics/:topic/storage", { params: { topic } });
  const isSelected = (each: { readonly partition: number }) => each.partition === partition;
  const remote = storage.data?.remote.find(isSelected);
  const reassignment = placement.data?.reassignment;
  const strategy = strategies.get(placement.data?.epochs.at(-1)?.strategy ?? "");
  return (
    <>
      <Card
        title={`${topic}/${partition}`}
        note={strategy && `${strategy.label} strategy: ${strategy.explanation}`}
        actions={
          <Select
            label="Partition"
            options={partitionOptions(partitionCount)}
            value={view.partition}
            onChange={(next) => update({ partition: next })}
          />
        }
      >
        <Failure error={partitions.error} />
        {remote?.error && (
          <Notice tone="warn" title="Uploads are failing">
            {remote.error}
          </Notice>
        )}
        <Loaded query={nodes}>
          {({ items }) => (
            <Loaded query={placement}>
              {(data) => (
                <PlacementMap
                  placement={data}
                  nodes={items}
                  partition={partitions.data?.items.find(isSelected)}
                  remote={remote}
                />
              )}
            </Loaded>
          )}
        </Loaded>
        {reassignment && (
          <Notice tone="accent" title={`Moving to nodes ${reassignment.target.join(", ")}`}>
            {reassignment.caughtUp.length} of {reassignment.target.length} have all their records.
          </Notice>
        )}
      </Card>
      <Faults />
    </>
  );
}
