// The overview, the demo, the live graph and the panel of a stage.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';

import { checkAccessibility, eventually, openConsole, screenshots, startNode, WAIT_MAX_MS } from './harness.js';
import { rowsOf } from './harness/tables.js';

let node;
before(async () => (node = await startNode()));
after(() => node.stop());

const apply = (text) => node.api('POST', '/v1/pipelines', { file: 'p.yaml', text, plugins: {} });
const produce = (topic, lines) => node.kcat(['-P', '-t', topic, '-K', '|'], lines.join('\n') + '\n');
const nodeOf = (page, name) => page.getByRole('group', { name: /^Graph of/ }).getByRole('link', { name });
const shows = (page, text) => page.getByText(text).first().waitFor();

/** Returns the place of each node of the graph on the screen. */
const placesOf = (page) =>
  page.locator('.node .node-body').evaluateAll((all) => all.map((body) => body.getBoundingClientRect().toJSON()));

test('an empty node shows commands that work, and starts and removes the demo', async (t) => {
  const page = await openConsole(t, node);
  await shows(page, 'All is well');
  await screenshots(page, 'overview-empty');
  const [create, send, read] = await page.locator('.command code').allInnerTexts();
  const run = (command, input) => node.cli(command.split('millstream ')[1].split(' '), input);
  await run(create);
  await run(send, `${send.split("'")[1]}\n`);
  assert.equal(await run(read), '{"id":1}\n');

  await page.getByRole('button', { name: 'Start the demo' }).click();
  await nodeOf(page, /^stage check, running/).waitFor({ timeout: WAIT_MAX_MS });
  const { nodes } = await node.api('GET', '/v1/pipelines/demo/graph');
  const places = await placesOf(page);
  assert.equal(places.length, nodes.length);
  await nodeOf(page, /^stage revenue, running.*event time/).waitFor();
  await page.locator('.rate.flowing').first().waitFor();
  assert.deepEqual(await placesOf(page), places, 'the layout stays while figures change');
  await screenshots(page, 'graph');

  await page.getByRole('button', { name: 'Remove the demo' }).click();
  await page.getByRole('dialog', { name: 'Remove the demo demo?' }).getByRole('button', { name: 'Remove' }).click();
  // The graph may be asked for once more.
  page.allowErrors(/status of 404.*demo\/graph/);
  await shows(page, 'Watch records flow');
  const topics = Object.keys(await node.api('GET', '/v1/topics'));
  assert.deepEqual(
    topics.filter((name) => !name.startsWith('__') || name.includes('demo')),
    ['orders'],
  );
});

const SHOP = `pipeline: shop
topics: {sales: {partitions: 1}, sales.bad: , sales.sums: }
stages:
  check:
    from: sales
    plugin: builtin:jq
    config: {program: 'if .n < 0 then error("<b>negative</b>") else select(.n > 0) | (.note | debug) as $_ | {shop, n, id} end'}
    to: sales.good
    on_error: {dead_letter: sales.bad}
  sum: {from: sales.good, plugin: builtin:aggregate, config: {by: [shop], values: {total: {sum: n}}}, to: sales.sums}
`;

test('the graph shows kinds, shuffles and the growth of state inside their nodes', async (t) => {
  await apply(SHOP);
  const page = await openConsole(t, node, '#/pipelines/shop');
  const notesOf = (name) => nodeOf(page, name).locator('.node-note').allTextContents();
  await nodeOf(page, /^stage sum, running/).waitFor();
  assert.deepEqual((await notesOf(/^stage sum/)).slice(0, 3), [
    'aggregate',
    'Shuffled by shop',
    'State grows with groups',
  ]);
  assert.match((await notesOf(/^Topic sales.sums/))[0], /^table · /);
  const overflowing = await page.locator('.node-note').evaluateAll((all) => {
    const right = (element) => element.getBoundingClientRect().right;
    const isOutside = (note) => right(note) > right(note.parentNode.querySelector('.node-body'));
    return all.filter(isOutside).map((note) => note.textContent);
  });
  assert.deepEqual(overflowing, []);
});

test('the panel pairs records, and shows the log, the state and the usage', async (t) => {
  await apply(SHOP);
  const page = await openConsole(t, node, '#/pipelines/shop');
  await nodeOf(page, /^stage check, running/).click();
  await shows(page, 'Nothing passes right now');
  await page.locator('[data-tap=open]').waitFor();
  const markup = '<img src=x onerror=alert(1)>';
  const big = '9007199254740993';
  const sales = [
    `{"shop":"oslo","n":5,"id":${big},"note":"${markup}"}`,
    '{"n":0}',
    '{"n":-1}',
    '{"shop":"lima","n":7}',
  ];
  await produce(
    'sales',
    sales.map((sale) => `${markup}|${sale}`),
  );

  const rows = page.getByRole('list', { name: 'Records in and out' }).getByRole('listitem');
  await rows.nth(3).waitFor();
  const read = (selector) =>
    rows.evaluateAll((all, selector) => all.map((row) => row.querySelector(selector)?.textContent), selector);
  const values = async (side) =>
    (await read(`[data-side=${side}] .flow-value`)).map((text) => text?.replace(/([:,]) (?=\S)(?!src|onerror)/g, '$1'));
  const stored = await eventually(async () => {
    const lines = (await node.kcat(['-C', '-t', 'sales.good', '-e', '-q'])).trim().split('\n');
    assert.equal(lines.length, 2);
    return lines;
  });
  assert.ok(stored[0].includes(big));
  assert.deepEqual(await values('in'), sales.toReversed());
  assert.deepEqual(await values('out'), [stored[1], undefined, undefined, stored[0]]);
  assert.deepEqual(await read('.flow-fate'), ['passed', 'dead letter', 'no output', 'passed']);
  await rows.nth(1).getByText('<b>negative</b>').waitFor();
  await nodeOf(page, /^stage check, running, Lag 0, Errors 0, Rejected 1/).waitFor();
  await screenshots(page, 'stage-records');
  await checkAccessibility(page);

  await page.getByRole('button', { name: 'Log', exact: true }).click();
  await page.locator('.log').getByText(markup).waitFor();
  await screenshots(page, 'stage-log');
  assert.equal(await page.locator('main img, .panel b:text("negative")').count(), 0);
  await page.getByRole('button', { name: 'CPU and memory' }).click();
  const { stages } = await node.api('GET', '/v1/status');
  const { calls } = stages.find(({ stage }) => stage === 'check').plugins[0].usage;
  await eventually(async () => assert.equal((await rowsOf(page, 'Plugins'))[0].Calls, String(calls)));
  await screenshots(page, 'stage-usage');

  await nodeOf(page, /^stage sum/).click();
  await shows(page, 'Nothing passes right now');
  await page.getByRole('region', { name: 'Stored records of sales.sums' }).getByText('lima').first().waitFor();
  await screenshots(page, 'stage-stored');
  await page.getByRole('navigation').getByRole('button', { name: 'State', exact: true }).click();
  const { entries } = await node.api('GET', '/v1/pipelines/shop/stages/sum/state/totals');
  const keys = async () => (await rowsOf(page, 'Entries')).map((row) => row.Key.replaceAll(' ', ''));
  await eventually(async () =>
    assert.deepEqual(
      await keys(),
      entries.map(({ key }) => key),
    ),
  );
  await screenshots(page, 'stage-state');
  await page.getByLabel('Whole key').check();
  await page.getByLabel('Look up a key').fill(entries[1].key);
  await eventually(async () => assert.deepEqual(await keys(), [entries[1].key]));
});

test('a stage that holds things up stands out, in the graph and on the overview', async (t) => {
  await apply(`pipeline: strict
topics: {raw: {partitions: 1}, clean: }
stages: {parse: {from: raw, plugin: builtin:jq, config: {program: .}, to: clean}}`);
  await produce('raw', ['a|not JSON', 'b|{}', 'c|{}']);
  await node.api('POST', '/v1/pipelines/shop/stages/check/pause');
  await produce('sales', Array(40).fill('k|{"n":0}'));

  const page = await openConsole(t, node);
  const health = page.getByRole('region', { name: 'Health' });
  await health.getByText('40 records wait. Resume it').waitFor();
  await health.getByText('It stopped at raw-0, offset 0').waitFor();
  await health.getByText('Most frequent reason').waitFor();
  assert.deepEqual(await health.locator('li b').allInnerTexts(), [
    'Stage strict/parse has failed',
    'Stage shop/check is paused',
    '1\u00a0dead letter waits in sales.bad',
  ]);
  await eventually(async () =>
    assert.deepEqual(
      (await rowsOf(page, 'Pipelines')).map((row) => row.Lag),
      ['40', '3'],
    ),
  );
  await eventually(async () => assert.equal((await node.api('GET', '/v1/history')).lag.at(-1), 43));
  await page.reload();
  await page.locator('.figure-card', { hasText: 'Lag' }).getByText('Stages 43').waitFor();
  await screenshots(page, 'overview');
  await checkAccessibility(page);

  await health.getByRole('link', { name: 'Show the stage' }).last().click();
  await nodeOf(page, /^stage check, is paused, Lag 40/).waitFor();
  assert.equal(await page.locator('.node.flagged').count(), 1);
  await screenshots(page, 'graph-held-up');
  await page.show('#/pipelines?search=str');
  await eventually(async () =>
    assert.deepEqual(
      (await rowsOf(page, 'Pipelines')).map((row) => row.State),
      ['failed'],
    ),
  );
  await screenshots(page, 'pipelines');
});

test('a slow stage shows its whole lag, and the reason', async (t) => {
  await apply(`pipeline: slow
topics: {work: {partitions: 1}, done: }
plugins: {busy: {file: builtin:jq, config: {program: '[range(3000)] as $all | .'}, limits: {cpu_percent_max: 1}}}
sources: {load: {plugin: builtin:generate, config: {rate: 1000}, to: work}}
stages: {think: {from: work, plugin: busy, to: done}}`);
  const page = await openConsole(t, node, '#/pipelines/slow');
  const notice = page.locator('.notice', { hasText: 'It waits because of a CPU limit' });
  await eventually(async () => {
    const shown = Number((await notice.innerText()).match(/([\d,]+)\srecords wait/)[1].replaceAll(',', ''));
    const { lag } = await node.api('GET', '/v1/group?name=slow.think');
    assert.ok(shown > lag / 2 && shown <= lag, `${shown} of ${lag}`);
  });
  await nodeOf(page, /^stage think, (is .* behind|has stalled)/).waitFor();
  await screenshots(page, 'graph-slow');
  await node.api('POST', '/v1/pipelines/slow/pause');
});

test('a graph of 100 stages is usable by keyboard, and runs downwards on a phone', async (t) => {
  const stages = Array.from({ length: 100 }, (_, at) => `  s${at}: {from: t${at >> 1}, to: t${at + 1}}`);
  const topics = Array.from({ length: 101 }, (_, at) => `  t${at}: {partitions: 1}`);
  await apply(['pipeline: many', 'topics:', ...topics, 'stages:', ...stages].join('\n'));
  const page = await openConsole(t, node, '#/pipelines/many');
  const isShown = async (link) => {
    const [box, frame] = [await link.boundingBox(), await page.locator('.graph').boundingBox()];
    return box.width > 90 && box.x > frame.x && box.y > frame.y && box.y + box.height < frame.y + frame.height;
  };
  await nodeOf(page, /^stage s0,/).waitFor();
  await screenshots(page, 'graph-many');
  await nodeOf(page, /^Topic t0,/).focus();
  for (let step = 0; step < 9; step++) await page.keyboard.press('ArrowRight');
  const focused = page.locator('.node:focus');
  const [, name] = (await focused.locator('title').textContent()).match(/^stage (s[3-6]\d),/);
  await eventually(async () => assert.ok(await isShown(focused)));
  await page.keyboard.press('Enter');
  await page.getByRole('region', { name: `Stage ${name}` }).waitFor();

  await page.getByRole('button', { name: 'Fit the graph' }).click();
  await eventually(async () => {
    const frame = await page.locator('.graph').boundingBox();
    assert.ok((await placesOf(page)).every(({ top, bottom }) => top >= frame.y && bottom <= frame.y + frame.height));
  });
  await page.getByRole('link', { name: 'Close the stage' }).click();
  await page.getByLabel('Find a stage').fill('s99');
  await page.getByRole('table', { name: 'Stages' }).getByRole('link', { name: 's99' }).click();
  await eventually(async () => assert.ok(await isShown(nodeOf(page, /^stage s99,/))));

  await page.setViewportSize({ width: 390, height: 844 });
  await apply('pipeline: one\ntopics: {a: , b: }\nstages: {copy: {from: a, to: b}}');
  await page.show('#/pipelines/one');
  await nodeOf(page, /^stage copy/).waitFor();
  await eventually(async () => {
    const [stage, input, output] = await placesOf(page);
    assert.ok(input.bottom < stage.top && stage.bottom < output.top);
  });
});

test('the overview shows the age of the backup, and the parts that a restore has paused', async (t) => {
  const [old, restored] = await Promise.all([startNode(), startNode()]);
  const pages = [await openConsole(t, old), await openConsole(t, restored)];
  t.after(() => Promise.all([old.stop(), restored.stop()]));
  const text = `pipeline: p
topics: {t: {partitions: 1}}
plugins: {hook: {file: builtin:webhook, config: {url: "${old.url}"}, grants: {http: ["http://${old.admin}"]}}}
sinks: {out: {from: t, plugin: hook}}`;
  await old.api('POST', '/v1/pipelines', { file: 'p.yaml', text, plugins: {} });
  await old.cli(['backup', 'create', '--to', `${old.dir}/backups`]);
  await shows(pages[0], /last backup .* ago/);
  await restored.cli(['backup', 'restore', '--from', `${old.dir}/backups`]);
  await shows(pages[1], /Restored from the backup of .* The sink delivers again/);
});
