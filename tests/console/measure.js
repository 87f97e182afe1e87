// The browser of the benchmark `console`: `node measure.js URL TEXT` opens the URL with an empty cache, and prints the
// milliseconds and the bytes until the page shows the text. The page stays open until the process is stopped.
import { launchChromium } from './harness/chromium.js';

const [url, text] = process.argv.slice(2);
const browser = await launchChromium();
const page = await browser.newPage({ viewport: { width: 1360, height: 860 } });
// A user's browser has started before the visit.
await page.goto(new URL('healthz', url).href);
await page.addInitScript((text) => {
  const observer = new MutationObserver(() => {
    if (!document.querySelector('main:not(:has(.loading))')?.textContent.includes(text)) return;
    observer.disconnect();
    requestAnimationFrame(() => (window.shownMs = performance.now()));
  });
  observer.observe(document, { childList: true, characterData: true, subtree: true });
}, text);
await page.goto(url);
const ms = await (await page.waitForFunction(() => window.shownMs, null, { polling: 500 })).jsonValue();
await page.waitForLoadState('networkidle');
const bytes = await page.evaluate(() =>
  performance.getEntries().reduce((sum, entry) => sum + (entry.transferSize ?? 0), 0),
);
console.log(JSON.stringify({ ms, bytes }));
process.on('SIGTERM', () => browser.close());
