// Takes the README's picture of the console: `node tests/console/screenshot.js` writes docs/console.png.
import assert from 'node:assert/strict';
import { statSync } from 'node:fs';
import { join } from 'node:path';
import { after, test } from 'node:test';

import { eventually, openConsole, startNode } from './harness.js';

const PATH = join(import.meta.dirname, '../../docs/console.png');
const BYTES_MAX = 200_000;

const node = await startNode();
after(() => node.stop());

test('the graph of the demo, with the records of a stage', async (t) => {
  await node.api('POST', '/v1/demo');
  const page = await openConsole(t, node, '#/pipelines/demo');
  await page.setViewportSize({ width: 1600, height: 960 });
  await page.getByRole('link', { name: /^stage check/ }).click();
  await page.getByRole('link', { name: /^Topic demo.revenue.*\/s$/ }).waitFor();
  await page.mouse.move(0, 0);
  await eventually(async () => {
    const fates = await page.locator('.flow-fate').allInnerTexts();
    assert.ok(fates.slice(1, 3).includes('dead letter'), 'a rejected record is in the picture');
    await page.evaluate(() => scrollTo(0, 0));
    await page.screenshot({ path: PATH });
    assert.deepEqual(await page.locator('.flow-fate').allInnerTexts(), fates);
  });
  assert.ok(statSync(PATH).size < BYTES_MAX);
});
