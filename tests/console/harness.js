// The harness of the console's browser tests: nodes, a reverse proxy, and Chromium.
export { brokenNumbers, checkAccessibility, closeBrowser, logIn, openConsole, screenshots } from './harness/browser.js';
export { BINARY, eventually, startNode, WAIT_MAX_MS } from './harness/node.js';
export { startProxy } from './harness/proxy.js';
