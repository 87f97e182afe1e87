// The harness of the console's browser tests: nodes, a reverse proxy, and Chromium.
export { brokenNumbers, checkAccessibility, closeBrowser, logIn, openConsole, screenshots } from './harness/browser.js';
export { BINARY, eventually, startNode } from './harness/node.js';
export { startProxy } from './harness/proxy.js';
