// The frame of the console on a node without security: addresses, proxies, a node that dies, and a hidden tab.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';

import { ROUTES } from '../../node/console/app/routes.js';
import { checkAccessibility, eventually, openConsole, screenshots, startNode, startProxy } from './harness.js';

let node;
before(async () => (node = await startNode()));
after(() => node.stop());

test('below a path prefix, each view loads, and changes reach the node', async (t) => {
  const prefix = '/tools/millstream/';
  const proxy = await startProxy(node, { prefix, keepHost: false });
  const page = await openConsole(t, proxy, '#/cluster/users');
  t.after(proxy.stop);
  const views = ROUTES.filter(({ view }) => view).map(({ view }) => `${proxy.url}views/${view}`);
  const types = await page.evaluate(
    (urls) => Promise.all(urls.map(async (url) => typeof (await import(url)).default)),
    views,
  );
  assert.deepEqual(new Set(types), new Set(['function']));
  for (const subject of new Set(ROUTES.flatMap(({ styles }) => styles))) {
    assert.equal((await fetch(`${proxy.url}views/${subject}/${subject}.css`)).status, 200, subject);
  }

  // The browser asks for the stylesheets before the page has added the missing slash.
  page.allowErrors(/:\d+\/tools\/(?!millstream)/);
  await page.goto(`${proxy.url.slice(0, -1)}#/cluster/users`, { waitUntil: 'commit' });
  await page.waitForURL(`${proxy.url}#/cluster/users`);
  const user = '<img src=x onerror=alert(1)>';
  await page.getByRole('button', { name: 'Add user' }).click();
  await page.getByLabel('Name').fill(user);
  await page.getByLabel('Password', { exact: true }).fill('a long password');
  await page.keyboard.press('Enter');
  await page.getByRole('cell', { name: user, exact: true }).waitFor();
  assert.deepEqual(
    (await node.api('GET', '/v1/users')).map(({ user }) => user),
    [user],
  );
});

test('the policy refuses inline scripts and styles', async (t) => {
  const page = await openConsole(t, node, '#/nowhere', { allowErrors: /Content Security Policy/ });
  await page.getByText('There is no such page').waitFor();
  const effects = await page.evaluate(() => {
    const add = (tag, textContent) => document.head.append(Object.assign(document.createElement(tag), { textContent }));
    add('script', 'window.injected = true');
    add('style', 'body { order: 7 }');
    return ['injected' in window, getComputedStyle(document.body).order];
  });
  assert.deepEqual(effects, [false, '0']);
});

test('the page keeps its data while the node is dead, and recovers by itself', async (t) => {
  const page = await openConsole(t, node, '#/cluster', { allowErrors: /ERR_CONNECTION|ERR_EMPTY|status of 50[23]/ });
  const broker = page.getByRole('row', { name: /Broker 1/ });
  await broker.waitFor();
  await node.kill();
  const banner = page.getByRole('alert').getByText('The node does not answer');
  await banner.waitFor();
  assert.ok(await broker.isVisible());
  await checkAccessibility(page);
  await screenshots(page, 'offline');

  await node.start();
  await node.cli(['topic', 'create', 'after-the-crash', '--partitions', '7']);
  await banner.waitFor({ state: 'detached' });
  const { partitions } = await node.api('GET', '/v1/cluster');
  assert.ok(partitions >= 7);
  await page.locator('.stat', { hasText: new RegExp(`^Partitions${partitions}$`) }).waitFor();
});

test('a node that hangs is noticed, and a view that could not load comes with the node', async (t) => {
  const proxy = await startProxy(node);
  const page = await openConsole(t, proxy, '#/cluster', { allowErrors: /ERR_CONNECTION|ERR_EMPTY/ });
  await page.getByRole('row', { name: /Broker 1/ }).waitFor();
  node.process.kill('SIGSTOP');
  try {
    await page.getByRole('alert').getByText('The node does not answer').waitFor();
  } finally {
    proxy.stop();
    node.process.kill('SIGCONT');
  }
  await page.getByRole('link', { name: 'Access control' }).click();
  await page.getByText('Waiting for the node').waitFor();
  const again = await startProxy(node, { port: Number(new URL(proxy.url).port) });
  t.after(again.stop);
  await page.getByText('No access control entries').waitFor();
});

test('a hidden tab asks for nothing', async (t) => {
  const page = await openConsole(t, node, '#/nowhere');
  await page.clock.install();
  await page.show('#/cluster');
  await page.getByRole('row', { name: /Broker 1/ }).waitFor();
  const setHidden = (value) =>
    page.evaluate((value) => {
      Object.defineProperty(document, 'hidden', { value, configurable: true });
      document.dispatchEvent(new Event('visibilitychange'));
    }, value);
  await setHidden(true);
  await page.clock.runFor(500);
  await page.evaluate(() => {
    const send = window.fetch;
    window.requests = 0;
    window.fetch = (...args) => (window.requests++, send(...args));
  });
  await page.clock.runFor(60_000);
  assert.equal(await page.evaluate(() => window.requests), 0);
  await setHidden(false);
  await eventually(async () => assert.ok(await page.evaluate(() => window.requests)));
});

test('the keyboard reaches the content, and the choice of dark stays', async (t) => {
  const page = await openConsole(t, node, '#/cluster/acls');
  await page.getByText('This broker does not enforce entries').waitFor();
  for (const key of ['Tab', 'Enter', 'Tab', 'Enter']) await page.keyboard.press(key);
  await page.getByRole('dialog', { name: 'Add access control entries' }).waitFor();
  await page.keyboard.press('Escape');
  await page.getByRole('dialog').waitFor({ state: 'detached' });
  assert.equal(await page.evaluate(() => document.activeElement.textContent), 'Add entries');

  const background = () => page.evaluate(() => getComputedStyle(document.body).backgroundColor);
  const light = await background();
  await page.getByRole('button', { name: 'Switch to dark' }).click();
  await page.reload();
  await page.getByRole('button', { name: 'Switch to light' }).waitFor();
  assert.notEqual(await background(), light);
});
