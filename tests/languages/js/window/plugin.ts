// Counts and sums the amounts of each key, in tumbling windows of 10 s.

import { transform, windows } from "millstream-sdk";

const totals = windows<{ count: number; sum: number }>("totals", { size: "10s" });

export default transform(
  {
    config: { version: "integer?" },
    onTimer: (timer) => totals.closed(timer).map(({ start, value }) => ({ json: { start, ...value } })),
  },
  (record) => {
    const { amount } = record.json<{ amount: number }>();
    totals.update(record.key, record.timestamp, ({ count, sum } = { count: 0, sum: 0 }) => ({
      count: count + 1,
      sum: sum + amount,
    }));
    return null;
  },
);
