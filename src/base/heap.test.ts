import { expect, test } from "bun:test";
import { SimRandom } from "../../test/sim/random.ts";
import { elementAt } from "./arrays.ts";
import { Heap } from "./heap.ts";

interface Entry {
  value: number;
  index: number;
}

test.each([1, 2, 3])("heap: the first element is the lowest after any change (seed %i)", (seed) => {
  const random = new SimRandom(seed);
  const heap = new Heap<Entry>({
    isBefore: (a, b) => a.value < b.value,
    onPlace: (entry, index) => void (entry.index = index),
  });
  const entries: Entry[] = [];
  const expectLowest = () => {
    expect(heap.size).toBe(entries.length);
    expect(heap.first?.value ?? Infinity).toBe(Math.min(...entries.map(({ value }) => value)));
  };
  for (let step = 0; step < 500; step += 1) {
    const choice = entries.length === 0 ? 0 : random.below(4);
    if (choice < 2) {
      const entry = { value: random.below(100), index: -1 };
      entries.push(entry);
      heap.add(entry);
    } else if (choice === 2) {
      const entry = random.pick(entries);
      entry.value = random.below(100);
      heap.update(entry.index);
    } else heap.removeAt(elementAt(entries.splice(random.below(entries.length), 1), 0).index);
    expectLowest();
  }
  for (let first = heap.first; first !== undefined; first = heap.first) {
    entries.splice(entries.indexOf(first), 1);
    heap.removeAt(0);
    expectLowest();
  }
});
