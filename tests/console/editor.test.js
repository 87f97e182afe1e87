// The editor of pipelines, and the actions on them.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';

import { checkAccessibility, eventually, logIn, openConsole, screenshots, startNode } from './harness.js';

let node;
before(async () => (node = await startNode()));
after(() => node.stop());

const apply = (text, on = node) => on.api('POST', '/v1/pipelines', { file: 'shop.yaml', text, plugins: {} });
const appliedText = async (name, on = node) => (await on.api('GET', `/v1/pipelines/${name}/file`)).text;
const valuesOf = async (topic) => (await node.kcat(['-C', '-eq', '-t', topic])).split('\n').filter(Boolean);
const button = (within, name) => within.getByRole('button', { name, exact: true });
const editorOf = (page) => page.getByRole('textbox', { name: 'Pipeline file' });
const copying = (name) =>
  `pipeline: ${name}\ntopics: {${name}.in: , ${name}.out: }\nstages:\n  copy: {from: ${name}.in, to: ${name}.out}\n`;

async function write(page, text) {
  await editorOf(page).press('Control+a');
  await page.keyboard.insertText(text);
}

/** Types the start of a word, and accepts an option. */
async function complete(page, start, option) {
  await page.keyboard.type(start);
  // The list takes no clicks while it is being updated.
  await eventually(async () => {
    const found = page.getByRole('option').filter({ has: page.getByText(option, { exact: true }) });
    await found.click({ timeout: 1000 }).catch(() => {});
    assert.match(await editorOf(page).innerText(), new RegExp(`${option}:?\\s*$`));
  });
}

const outputsOf = (page) => page.getByRole('table', { name: 'Results' }).locator('td + td pre').allInnerTexts();

test('the template is tried, planned and applied as it is', async (t) => {
  const page = await openConsole(t, node, '#/pipelines/+');
  await eventually(async () => assert.deepEqual(await outputsOf(page), ['{"id":1,"shop":"north","amount":142.5}']));
  await screenshots(page, 'editor-new');
  await editorOf(page).press('Tab');
  assert.equal(await editorOf(page).and(page.locator(':focus')).count(), 0, 'Tab leaves the editor');
  await button(page, 'Review and apply').click();
  const plan = page.getByRole('dialog', { name: 'Plan for orders' });
  await plan.getByText('topic orders.large').waitFor();
  await screenshots(page, 'editor-plan-new');
  await button(plan, 'Apply').click();
  await page.waitForURL(/pipelines\/orders$/);
  await eventually(async () => assert.ok(JSON.parse((await valuesOf('orders.large'))[0]).amount >= 100));
  await node.api('DELETE', '/v1/pipelines/orders');
});

test('a stage is completed, corrected and tried, and then writes what the trial has shown', async (t) => {
  await node.cli(['topic', 'create', 'payments']);
  const records = ['{"id":9007199254740993,"n":2}', '{"id":"<img src=x onerror=alert(1)>","n":3}', '{"n":0}', 'text'];
  await node.kcat(['-P', '-t', 'payments', '-p', '0'], records.join('\n'));
  const page = await openConsole(t, node, '#/pipelines/+');
  await page.getByText('No problems').waitFor();
  await write(page, 'pipeline: pay\ntopics: {paid: }\nstages:\n  twice:\n    to: paid\n    on_error: skip\n    ');
  await complete(page, 'fr', 'from');
  await complete(page, 'paym', 'payments');
  await page.keyboard.insertText('\n    ');
  await complete(page, 'plu', 'plugin');
  await page.getByRole('option').filter({ hasText: 'builtin:mask' }).waitFor();
  await screenshots(page, 'editor-completion');
  await complete(page, 'builtin:j', 'builtin:jq');
  await page.keyboard.insertText('\n    config:\n      args: {by: 2}\n      ');
  await complete(page, 'prog', 'program');
  await page.keyboard.insertText('select(.n > 0) | .n *= $bye');

  // The half-typed line has had problems, too.
  await page.getByRole('list', { name: 'Problems' }).filter({ hasText: '$bye' }).getByText('Line 11').waitFor();
  assert.match(await page.locator('.cm-line:has(.cm-lintRange-error)').innerText(), /program:/);
  await screenshots(page, 'editor-error');
  await editorOf(page).press('Backspace');
  const expected = ['{"id":9007199254740993,"n":4}', '{"id":"<img src=x onerror=alert(1)>","n":6}'];
  await eventually(async () => assert.deepEqual((await outputsOf(page)).sort(), expected.toSorted()));
  assert.deepEqual((await page.locator('.trial-results .badge').allInnerTexts()).sort(), ['Dropped', 'Rejected']);
  await screenshots(page, 'editor-trial');
  await checkAccessibility(page);

  await editorOf(page).press('Control+Enter');
  await button(page.getByRole('dialog'), 'Apply').click();
  await page.waitForURL(/pipelines\/pay$/);
  await eventually(async () => assert.deepEqual((await valuesOf('paid')).sort(), expected.toSorted()));
});

test('a word that was typed before the schema has loaded is completed', async (t) => {
  const page = await openConsole(t, node, '#/topics');
  let release;
  const typed = new Promise((resolve) => (release = resolve));
  await page.route('**/v1/pipeline-schema', (route) => typed.then(() => route.continue()));
  await page.show('#/pipelines/+');
  // The editor asks for completions sooner than it has the text checked: here for no word, and then for this one.
  const problems = page.getByRole('list', { name: 'Problems' });
  await write(page, 'pipeline: early\nstages:\n  copy:\n    ');
  await problems.waitFor();
  await page.keyboard.type('fr');
  await problems.getByText('Line 4').first().waitFor();
  assert.equal(await page.locator('.cm-tooltip-autocomplete').count(), 0);
  release();
  await complete(page, '', 'from');
});

test('a removal is confirmed, and no change of somebody else is replaced unseen', async (t) => {
  const text = `${copying('two')}  extra: {from: two.in, to: two.out}\n`;
  await apply(text);
  const page = await openConsole(t, node, '#/pipelines/two/edit', { allowErrors: /status of 409/ });
  await write(page, copying('two'));
  await apply(`${text}# first\n`);
  await button(page, 'Review and apply').click();
  await page.getByRole('dialog', { name: 'Somebody has changed two' }).getByText('+ # first').waitFor();
  await screenshots(page, 'editor-conflict');
  await button(page, 'Plan to replace theirs').click();
  const plan = page.getByRole('dialog', { name: 'Plan for two' });
  await plan.getByText('Stage extra stops and is removed.').waitFor();
  assert.ok(await button(plan, 'Apply').isDisabled());
  await screenshots(page, 'editor-plan');

  await apply(`${text}# second\n`);
  await plan.getByLabel('I have read this').check();
  await button(plan, 'Apply').click();
  await page.getByText('+ # second').waitFor();
  assert.equal(await appliedText('two'), `${text}# second\n`);
  await button(page, 'Plan to replace theirs').click();
  await plan.getByLabel('I have read this').check();
  await button(plan, 'Apply').click();
  await page.waitForURL(/pipelines\/two$/);
  assert.equal(await appliedText('two'), copying('two'));

  await page.show('#/pipelines/+');
  await write(page, `${copying('two')}# mine\n`);
  await button(page, 'Review and apply').click();
  await page.getByText('A pipeline two exists already').waitFor();
  assert.ok(await button(page.getByRole('dialog'), 'Apply').isDisabled());
});

test('a pipeline may be named new', async (t) => {
  await apply(copying('new'));
  const page = await openConsole(t, node, '#/pipelines');
  await page.getByRole('link', { name: 'new', exact: true }).click();
  await page.getByRole('link', { name: /^stage copy/ }).waitFor();
});

test('a pipeline is paused, reset, resumed and deleted', async (t) => {
  await apply(copying('act'));
  await node.kcat(['-P', '-t', 'act.in', '-p', '0'], 'a\nb\n');
  await eventually(async () => assert.deepEqual(await valuesOf('act.out'), ['a', 'b']));
  const state = async () => (await node.api('GET', '/v1/status')).stages.find((of) => of.pipeline === 'act')?.state;
  const page = await openConsole(t, node, '#/pipelines/act/stages/copy', { allowErrors: /status of 404/ });
  const panel = page.getByRole('region', { name: 'Stage copy' });
  await button(panel, 'Pause').click();
  await button(panel, 'Resume').waitFor();
  assert.equal(await state(), 'paused');
  await button(panel, 'Resume').click();
  await button(panel, 'Pause').waitFor();

  await button(panel, 'Reset').click();
  const dialog = page.getByRole('dialog');
  await dialog.getByLabel('Continue from').selectOption('offset');
  await dialog.getByLabel('Offset', { exact: true }).fill('1');
  await dialog.getByText('written a second time to act.out').waitFor();
  assert.ok(await button(dialog, 'Reset').isDisabled());
  await dialog.getByLabel('Type copy to confirm').fill('copy');
  await screenshots(page, 'editor-reset');
  await button(dialog, 'Reset').click();
  await page.getByRole('table', { name: 'Offsets' }).waitFor();
  await screenshots(page, 'editor-was-reset');
  await button(dialog, 'Resume').click();
  await eventually(async () => assert.deepEqual(await valuesOf('act.out'), ['a', 'b', 'b']));

  await button(page, 'Delete the pipeline').click();
  await dialog.getByLabel('Type act to confirm').fill('act');
  await screenshots(page, 'editor-delete');
  await button(dialog, 'Delete').click();
  await page.waitForURL(/#\/pipelines$/);
  assert.equal(await state(), undefined);
});

test('unsaved text outlasts navigation, a reload and an expired login, but not a logout', async (t) => {
  const secured = await startNode({ secure: true });
  const page = await openConsole(t, secured, '#/topics', { allowErrors: /status of 40[13]/ });
  t.after(() => page.close());
  t.after(() => secured.stop());
  await apply(copying('safe'), secured);
  await secured.addUser('ada', 'password-of-ada', [
    ['ALL', 'PIPELINE', 'safe'],
    ['ALL', 'TOPIC', 'safe.*'],
    ['ALL', 'GROUP', 'safe.*'],
  ]);
  await logIn(page, 'ada', 'password-of-ada');
  await page.show('#/pipelines/safe/edit');
  const text = `${copying('safe')}# unsaved`;
  await write(page, text);
  await page.getByRole('link', { name: 'Versions' }).click();
  await page.getByText('This pipeline has no plugins').waitFor();
  await page.getByRole('link', { name: 'Edit' }).click();
  await page.reload();
  await editorOf(page).getByText('# unsaved').waitFor();
  await page.getByText('safe.in has no records').waitFor();

  await secured.api('PUT', '/v1/users/ada/password', { password: 'another-password' });
  await button(page, 'Review and apply').click();
  await logIn(page, 'ada', 'another-password');
  await button(page.getByRole('dialog', { name: 'Plan for safe' }), 'Apply').click();
  await page.waitForURL(/pipelines\/safe$/);
  assert.equal(await appliedText('safe', secured), text);

  await page.show('#/pipelines/safe/edit');
  await write(page, `${text} again`);
  const other = await page.context().newPage();
  await other.goto(page.url());
  await editorOf(other).getByText('# unsaved again').waitFor();
  await button(page, 'Log out').click();
  await button(page, 'Discard and log out').click();
  await editorOf(other).waitFor({ state: 'detached' });
  for (const tab of [other, page]) await button(tab, 'Log in').waitFor();
  assert.deepEqual(await page.evaluate(() => Object.keys(localStorage)), []);
});
