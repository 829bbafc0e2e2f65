// Counters of searches and of the record workers. They have their own file, so that the metrics do
// not load that code.

export const recordStats = {
  searches: 0,
  records: 0,
  bytes: 0,
  tasks: { scan: 0, render: 0 },
  terminations: 0,
};
