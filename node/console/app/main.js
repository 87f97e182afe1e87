// Starts the console. The build script bundles this module with all that it imports: see build/bundle.rs.
import { Frame } from './ui/frame.js';
import { html, render } from './vendor/preact.js';
import { Overview } from './views/overview/overview.js';

render(html`<${Frame} overview=${Overview} />`, document.body);
