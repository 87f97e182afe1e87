// Starts the console.
import { Frame } from './ui/frame.js';
import { html, render } from './vendor/preact.js';

render(html`<${Frame} />`, document.body);
