import { expect, test } from "bun:test";
import { receiveTimeoutMs } from "../../limits/limits.ts";
import { createBudgets } from "../../limits/memory_plan.ts";
import { ConnectionTable } from "./connection_table.ts";

function setUp() {
  const budgets = createBudgets({});
  const table = new ConnectionTable(budgets, () => 0);
  table.setDescriptorLimit(400);
  const open = (peer: string, owner: string | null) => {
    const connection = {
      peer,
      connectionBytes: 4096,
      loginTimeoutReason: "late",
      isRevoked: false,
      closedFor: "",
      close(reason: string) {
        connection.closedFor = reason;
        table.remove(connection);
      },
    };
    table.admit(connection, owner);
    return connection;
  };
  const openMany = (peer: string, owner: string | null) =>
    Array.from({ length: 400 }, () => open(peer, owner));
  return { budgets, table, open, openMany };
}

test("connection table: an owner without room loses only its new connections", () => {
  const { budgets, table, open, openMany } = setUp();
  const greedy = openMany("10.0.0.1", "User:a");
  const count = budgets.descriptors.heldBy("User:a");
  expect(count).toBeGreaterThan(200);
  expect(open("10.0.0.1", "User:b").closedFor).toBe("");
  openMany("10.0.0.1", "User:c");
  expect(greedy.findIndex(({ closedFor }) => closedFor === "too many connections")).toBe(count);
  for (const each of greedy) table.remove(each);
  expect(budgets.connections.heldBy("User:a")).toBe(0);
});

test("connection table: a connection without a login displaces only those of a larger address", () => {
  const { budgets, open, openMany } = setUp();
  const user = open("10.0.0.1", "User:a");
  const [first, ...others] = openMany("10.0.0.1", null);
  expect(first?.closedFor).toBe("");
  expect(others.at(-1)?.closedFor).toBe("too many unauthenticated connections");
  openMany("10.0.0.2", null);
  expect(first?.closedFor).toBe("too many unauthenticated connections");
  expect(budgets.logins.heldBy("10.0.0.2")).toBeGreaterThan(30 * 4096);
  expect([open("10.0.0.3", null).closedFor, user.closedFor]).toEqual(["", ""]);
});

test("connection table: a connection is closed after a time without a valid login", () => {
  const { table, open } = setUp();
  const late = open("::1", null);
  const valid = open("::1", null);
  const deleted = open("::1", "User:a");
  const renewed = open("::1", "User:a");
  table.admit(valid, "User:b");
  deleted.isRevoked = renewed.isRevoked = true;
  table.sweep(0);
  renewed.isRevoked = false;
  table.sweep(receiveTimeoutMs + 1);
  const reasons = [late, valid, deleted, renewed].map(({ closedFor }) => closedFor);
  expect(reasons).toEqual(["late", "", "session expired", ""]);
});
