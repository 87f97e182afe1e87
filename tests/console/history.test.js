// The history and the overview of a cluster, before and after one of its brokers dies.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';

import { eventually, openConsole, screenshots, startNode } from './harness.js';

const RECORDS = 600;

let node;
before(async () => (node = await startNode({ brokers: 3 })));
after(() => node.stop());

const historyOf = (url, query) => node.api('GET', `${url}v1/history?${query}`);

test('each broker has the history of the cluster, and a dead broker leaves gaps', async (t) => {
  // The group's coordinator has a replica of only one partition.
  await node.cli(['topic', 'create', 'clicks', '--partitions', '3', '--replication-factor', '1']);
  await node.kcat(['-P', '-t', 'clicks', '-K', '|'], Array.from({ length: RECORDS }, (_, at) => `${at}|x\n`).join(''));
  await eventually(() =>
    node.cli(['group', 'reset', 'readers', '--topic', 'clicks', '--to', 'beginning', '--execute']),
  );
  for (const url of node.urls) {
    await eventually(async () => assert.equal((await historyOf(url, 'group=readers')).lag.at(-1), RECORDS));
  }
  const { records_in: rates, interval_ms: interval } = await historyOf(node.url, 'topic=clicks&partial=true');
  const counted = (rates.reduce((all, rate) => all + rate, 0) * interval) / 1000;
  // The first interval of a broker lasts from 1 to 11 s.
  assert.ok(counted > RECORDS / 2 && counted < RECORDS * 11, `${counted} records`);

  const page = await openConsole(t, node);
  await page.getByText(`Other groups ${RECORDS}`).waitFor();
  await page.locator('.series-2', { hasText: 'Broker 3' }).first().waitFor();
  node.killBroker(3);
  await page
    .getByRole('region', { name: 'Health' })
    .getByText(/broker 3/i)
    .first()
    .waitFor();
  const gaps = await historyOf(node.url, '');
  assert.deepEqual(gaps.missing_brokers.at(-1), { broker: 3, until_ms: null });
  assert.deepEqual(new Set(gaps.records_in), new Set([null]));
  await page.reload();
  await page.getByText('Without broker 3, which does not answer.').waitFor();
  await screenshots(page, 'overview-cluster');
});
