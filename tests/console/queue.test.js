// The waiting records of a sink.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { after, before, test } from 'node:test';

import { checkAccessibility, eventually, openConsole, screenshots, startNode } from './harness.js';

const MARKUP = '<img src=x onerror=alert(1)>';
let node;
before(async () => (node = await startNode()));
after(() => node.stop());

test('a waiting record is retried, and another one is rejected', async (t) => {
  const delivered = [];
  let status = 500;
  const service = createServer((request, response) => {
    if (status === 200) delivered.push(request.url);
    response.writeHead(status).end();
  }).listen(0, '127.0.0.1');
  await once(service, 'listening');
  t.after(() => service.close().closeAllConnections());
  const url = `http://127.0.0.1:${service.address().port}`;
  const text = `pipeline: jobs
topics: {jobs: {partitions: 1}, jobs.dead: {partitions: 1}}
plugins:
  post: {file: builtin:http-sink, config: {url: "${url}/{value}"}, grants: {http: ["${url}"]}}
sinks:
  post: {from: jobs, plugin: post, queue: {retry: 1h}, on_error: {dead_letter: jobs.dead}}
`;
  await node.api('POST', '/v1/pipelines', { file: 'console', text, plugins: {} });
  await node.kcat(['-P', '-t', 'jobs', '-K', '|'], `a|first\n${MARKUP}|second\n`);
  const page = await openConsole(t, node, '#/pipelines/jobs/stages/post?tab=queue');
  const rows = page.getByRole('table', { name: 'Waiting records' }).locator('tbody tr');
  await rows.filter({ hasText: MARKUP }).filter({ hasText: '500' }).waitFor();
  await checkAccessibility(page);
  await screenshots(page, 'queue');

  status = 200;
  await page.getByRole('button', { name: 'Retry jobs-0 at 0' }).click();
  await page.getByRole('button', { name: 'Reject jobs-0 at 1' }).click();
  await page.getByRole('dialog').getByRole('button', { name: 'Reject', exact: true }).click();
  await page.getByText('No record waits').waitFor();
  assert.deepEqual(delivered, ['/first']);
  await eventually(async () => assert.equal(await node.kcat(['-C', '-eq', '-t', 'jobs.dead']), 'second\n'));
});
