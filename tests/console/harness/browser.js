// Opens the console in headless Chromium. A test fails on any error in the browser's console, and on serious findings
// of axe-core.
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { after } from 'node:test';

import { launchChromium, require } from './chromium.js';
import { PATIENCE_MS } from './node.js';
import { startProxy } from './proxy.js';

const axe = require('axe-core');

const SIZES = { wide: { width: 1360, height: 860 }, narrow: { width: 390, height: 844 } };

let browser;

export async function closeBrowser() {
  await (await browser)?.close();
  browser = undefined;
}
after(closeBrowser);

/**
 * Returns a Playwright page that shows `hash` of the console of `node`, which may also be a proxy. With `user` and
 * `password` it logs in first. The end of the test `t` checks the last view with axe-core, and closes the page.
 *
 * The page has two more methods. `show(hash)` goes to another view. `allowErrors(pattern)` tolerates errors in the
 * browser's console, which also has a line for each refused request.
 *
 * With $CONSOLE_FROM_DISK, the page gets the files of node/console/app, and not those in the binary.
 */
export async function openConsole(t, node, hash = '#/', { user, password, allowErrors } = {}) {
  browser ??= launchChromium();
  const proxy = process.env.CONSOLE_FROM_DISK && node.dir ? await startProxy(node) : null;
  const options = { viewport: SIZES.wide, ignoreHTTPSErrors: true, reducedMotion: 'reduce', timezoneId: 'UTC' };
  const context = await (await browser).newContext(options);
  context.setDefaultTimeout(PATIENCE_MS);
  const page = await context.newPage();
  const errors = [];
  const allowed = allowErrors ? [allowErrors] : [];
  page.on('pageerror', (error) => errors.push(error.stack ?? String(error)));
  page.on('console', (line) => line.type() === 'error' && errors.push(`${line.text()} (${line.location().url})`));
  page.allowErrors = (pattern) => allowed.push(pattern);
  page.show = (hash) => page.goto((proxy ?? node).url + hash);
  t.after(async () => {
    try {
      const unexpected = errors.filter((error) => !allowed.some((pattern) => pattern.test(error)));
      // A test that has failed reports only its own failure.
      unexpected.forEach((error) => t.diagnostic(error));
      assert.deepEqual(unexpected, [], "errors in the browser's console");
      if (!page.isClosed()) await checkAccessibility(page);
    } finally {
      await context.close();
      proxy?.stop();
    }
  });
  await page.show(hash);
  if (user) await logIn(page, user, password);
  return page;
}

export async function logIn(page, user, password) {
  const login = page.getByRole('dialog', { name: 'Log in to Millstream' });
  await login.getByLabel('User').fill(user);
  await login.getByLabel('Password').fill(password);
  await login.getByRole('button', { name: 'Log in' }).click();
  await login.waitFor({ state: 'detached' });
}

/** Fails on serious findings of axe-core in the page as it is now. */
export async function checkAccessibility(page) {
  if (!(await page.evaluate(() => 'axe' in globalThis))) await page.evaluate(axe.source);
  const options = { resultTypes: ['violations'], preload: false };
  const { violations } = await page.evaluate((options) => globalThis.axe.run(options), options);
  const serious = violations.filter(({ impact }) => impact === 'serious' || impact === 'critical');
  const findings = serious.flatMap(({ id, nodes }) =>
    nodes.map((node) => `${id}: ${node.html}: ${node.failureSummary}`),
  );
  assert.deepEqual(findings, [], `findings of axe-core in ${page.url()}`);
}

/** Returns the numbers, with their units, that lie on several lines or stick out of their cell. Records are left out. */
export function brokenNumbers(page) {
  return page.evaluate(() => {
    const NUMBER = /(?<![\w.:-])\d[\d,.]*(\s([KMGTP]?i?B|[µm]?s|min|h|days|records?|partitions?|topics?)\b)?(\/s)?/g;
    const broken = [];
    const texts = document.createTreeWalker(document.querySelector('main'), NodeFilter.SHOW_TEXT);
    while (texts.nextNode()) {
      const text = texts.currentNode;
      if (text.parentElement.closest('pre, code, .json')) continue;
      const cell = text.parentElement.closest('td, .stat')?.getBoundingClientRect();
      for (const match of text.data.matchAll(NUMBER)) {
        const range = new Range();
        range.setStart(text, match.index);
        range.setEnd(text, match.index + match[0].length);
        const boxes = [...range.getClientRects()];
        const wraps = boxes.some((box) => box.top >= boxes[0].bottom - 1);
        if (wraps || boxes.some((box) => box.right > cell?.right + 1)) broken.push(match[0]);
      }
    }
    return broken;
  });
}

/**
 * With $CONSOLE_SCREENSHOTS, writes NAME-{wide,narrow}-{light,dark}.png into that directory, and checks each of them:
 * with axe-core, and that the page does not scroll sideways. Without the variable it does nothing.
 */
export async function screenshots(page, name) {
  const dir = process.env.CONSOLE_SCREENSHOTS;
  if (!dir) return;
  for (const size of ['narrow', 'wide']) {
    await page.setViewportSize(SIZES[size]);
    for (const colorScheme of ['dark', 'light']) {
      await page.emulateMedia({ colorScheme });
      await page.evaluate(() => new Promise((drawn) => requestAnimationFrame(() => requestAnimationFrame(drawn))));
      await page.screenshot({ path: join(dir, `${name}-${size}-${colorScheme}.png`) });
      if ((size === 'narrow') === (colorScheme === 'dark')) await checkAccessibility(page);
    }
    const width = await page.evaluate(() => document.documentElement.scrollWidth);
    assert.ok(width <= SIZES[size].width, `${name} scrolls sideways: it is ${width} px wide`);
  }
}
