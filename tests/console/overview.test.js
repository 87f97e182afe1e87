// Waiting dead letters on the overview, and numbers that stay on one line in all views.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';

import { brokenNumbers, eventually, openConsole, screenshots, startNode } from './harness.js';

const PIPELINE = `pipeline: sums
topics: {numbers: {partitions: 1}, sums: , sums.dead: , doubles: , doubles.dead: }
stages:
  add: {from: numbers, plugin: 'builtin:jq', config: {program: .a + .b}, to: sums, on_error: {dead_letter: sums.dead}}
  double: {from: numbers, plugin: 'builtin:jq', config: {program: .a * 2}, to: doubles, on_error: {dead_letter: doubles.dead}}
`;

let node;
before(async () => {
  node = await startNode();
  await node.api('POST', '/v1/pipelines', { file: 'sums.yaml', text: PIPELINE, plugins: {} });
});
after(() => node.stop());

const healthOf = (page) => page.getByRole('region', { name: 'Health' });
const lists = (page, expected) =>
  eventually(async () => {
    const texts = await healthOf(page).locator('h2, li b').allInnerTexts();
    assert.deepEqual(
      texts.map((text) => text.replace(/\s/g, ' ')),
      expected,
    );
  });

test('the overview shows dead letters until they are replayed or dismissed, and links to them', async (t) => {
  const page = await openConsole(t, node);
  await lists(page, ['All is well']);
  await node.kcat(['-P', '-t', 'numbers'], '{"a":1,"b":2}\n{"a":1,"b":"x"}\n{"a":2,"b":"y"}\nnot JSON\n');
  await lists(page, ['2 problems', '3 dead letters wait in sums.dead', '1 dead letter waits in doubles.dead']);
  await screenshots(page, 'overview-dead-letters');

  await healthOf(page).getByRole('link', { name: 'Show the letters' }).first().click();
  await page.getByText('3 waiting').waitFor();
  await page.getByRole('button', { name: 'Dismiss all' }).click();
  await page.getByRole('dialog').getByRole('button', { name: 'Dismiss' }).click();
  await page.getByText('0 waiting').waitFor();
  await page.show('#/');
  await lists(page, ['1 problem', '1 dead letter waits in doubles.dead']);

  const [{ record }] = (await node.api('GET', '/v1/dead-letters/doubles.dead/letters')).letters;
  const letter = { partition: record.partition, offset: record.offset };
  await node.api('POST', '/v1/dead-letters/doubles.dead/replay', { letter, record: { value: '{"a":1,"b":1}' } });
  await page.reload();
  await lists(page, ['All is well']);
});

test('the overview does not wait for the count, and says what was not counted', async (t) => {
  const page = await openConsole(t, node, '#/nowhere', { allowErrors: /status of 422/ });
  const requested = new Promise((resolve) => page.route('**/v1/dead-letters?*', resolve));
  await page.show('#/');
  await lists(page, ['Counting dead letters…']);
  await page.locator('.charts').waitFor();
  await (await requested).fulfill({ status: 422, json: { error: 'too many topics' } });
  await lists(page, ['All is well', 'Dead letters are not counted']);

  async function answerWith(topic, total) {
    const topics = [{ topic: 'long', stages: [], causes: [], waiting: 0, uncounted: 0, problem: null, ...topic }];
    await page.route('**/v1/dead-letters?*', (route) => route.fulfill({ json: { topics, total } }));
    await page.reload();
  }
  await answerWith({ waiting: 50_000, uncounted: 7 }, 3);
  await lists(page, ['1 problem', '50,000+ dead letters wait in long', 'Dead letters may wait in 2 more topics']);
  await answerWith({ problem: 'a partition has no leader' }, 3);
  await lists(page, ['All is well', 'Dead letters in long are not counted']);
});

/** The figures of a busy cluster, in place of the node's small ones. */
const FIGURES = [
  [/^(lag|records_(max|in|out|rejected)|end_offset|waiting|letters)$/, 123_456_789_012],
  [/_bytes$/, 987 * 2 ** 30],
  [/^(cpu|throttled)_us$/, 888_000],
];
const enlarge = (key, value) =>
  typeof value === 'number' ? (FIGURES.find(([pattern]) => pattern.test(key))?.[1] ?? value) : value;

test('a number and its unit stay on one line and inside their cell, at any width', async (t) => {
  await node.kcat(['-P', '-t', 'numbers'], 'not JSON\n');
  const { stages } = await node.api('GET', '/v1/status');
  const page = await openConsole(t, node, '#/nowhere');
  await page.route(/\/v1\/(status|topic|group|cluster|dead-letters)/, async (route) => {
    const response = await route.fetch();
    await route.fulfill({ response, json: JSON.parse(await response.text(), enlarge) });
  });
  const views = {
    overview: ['#/', /123,456,789,012.dead letters/],
    topics: ['#/topics', '123,456,789,012'],
    partitions: ['#/topics/numbers/partitions', '987 GiB'],
    group: [`#/groups/${stages[0].group}`, '123,456,789,012'],
    cluster: ['#/cluster', 'Brokers alive'],
    letters: ['#/dead-letters', '123,456,789,012'],
    usage: ['#/pipelines/sums/stages/add?tab=usage', '888 ms'],
  };
  const broken = [];
  for (const [name, [hash, figure]] of Object.entries(views)) {
    await page.show(hash);
    await page.getByText(figure).first().waitFor();
    for (const width of [320, 390, 730, 910, 1100, 1360]) {
      await page.setViewportSize({ width, height: 860 });
      broken.push(...(await brokenNumbers(page)).map((number) => `${name} at ${width} px: ${number}`));
    }
    await screenshots(page, `numbers-${name}`);
  }
  await page.unrouteAll({ behavior: 'ignoreErrors' });
  assert.deepEqual([...new Set(broken)], []);
});
