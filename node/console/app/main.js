// Starts the console.
import { loadSession } from './lib/session.js';
import { Frame } from './ui/frame.js';
import { html, render } from './vendor/preact.js';

loadSession();
render(html`<${Frame} />`, document.body);
