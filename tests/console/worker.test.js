// The console of a worker: `millstream run --bootstrap` against another node.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, test } from 'node:test';

import { eventually, openConsole, startNode } from './harness.js';
import { BINARY } from './harness/node.js';
import { rowsOf } from './harness/tables.js';

const PIPELINE = `pipeline: sums
topics: {numbers: , sums: , rejected: }
stages:
  add: {from: numbers, plugin: 'builtin:jq', config: {program: .a + .b}, to: sums, on_error: {dead_letter: rejected}}
`;

let node, worker, ended;
before(async () => (node = await startNode()));
after(async () => {
  worker?.kill('SIGKILL');
  await ended;
  await node.stop();
});

/** Returns the address that the worker prints. */
function startWorker() {
  const file = join(node.dir, 'sums.yaml');
  writeFileSync(file, PIPELINE);
  const args = ['run', file, '--bootstrap', node.kafka, '--admin', '127.0.0.1:0', '--data-dir', join(node.dir, 'work')];
  worker = spawn(BINARY, args, { stdio: ['pipe', 'ignore', 'pipe'] });
  ended = once(worker, 'close');
  let log = '';
  worker.stderr.on('data', (text) => (log += text));
  return eventually(() => log.match(/^console: (\S+)\n/m)?.[1] ?? assert.fail(log));
}

test("a worker shows its pipeline, records and dead letters, and does not offer what it can't do", async (t) => {
  await node.cli(['topic', 'create', 'numbers']);
  await node.kcat(['-P', '-t', 'numbers'], '{"a":1,"b":2}\n{"a":30,"b":4}\n{"a":1,"b":"x"}\n');
  const page = await openConsole(t, { url: await startWorker(), dir: node.dir }, '#/pipelines');
  const buttons = (name) => page.getByRole('button', { name }).count();
  await page.getByRole('link', { name: 'sums', exact: true }).click();
  await eventually(async () => assert.equal((await rowsOf(page, 'Stages'))[0].Rejected, '1'));
  assert.deepEqual([await buttons('Pause'), await buttons('Delete')], [1, 0]);
  assert.equal(await page.getByRole('link', { name: 'Cluster' }).count(), 0);

  await page.show('#/topics/sums');
  await eventually(async () => assert.deepEqual(await page.locator('.records-value').allInnerTexts(), ['34', '3']));
  assert.deepEqual([await buttons('Export'), await buttons('Send')], [1, 0]);

  await page.show('#/dead-letters/rejected');
  await page.getByRole('button', { name: '{"a":1,"b":"x"}' }).click();
  await page.getByRole('button', { name: 'Copy link' }).waitFor();
  assert.equal(await buttons(/replay|dismiss/i), 0);

  page.allowErrors(/status of 403/);
  await page.show('#/pipelines/sums/edit');
  await page.getByText('Edit this pipeline in its file').waitFor();
});
