// The job of the profiler's test: `hot` does twenty times the work of `cold`.

import { transform } from "millstream-sdk";

function hot(state: number): number {
  for (let round = 0; round < 20_000; round++) state = (state * 31 + round) % 65_521;
  return state;
}

function cold(state: number): number {
  for (let round = 0; round < 1000; round++) state = (state * 37 + round) % 65_521;
  return state;
}

export default transform((record) => ({ json: cold(hot(record.text().length)) }));
