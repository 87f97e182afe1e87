// The colour scheme: that of the system, unless the user has switched to the other one.
import { store, stored } from './storage.js';
import { Store } from './store.js';

const prefersDark = matchMedia('(prefers-color-scheme: dark)');
const ofSystem = () => (prefersDark.matches ? 'dark' : 'light');

export const theme = new Store('');

/** @param {string | null} chosen */
function apply(chosen) {
  document.documentElement.style.colorScheme = chosen ?? '';
  theme.set(chosen ?? ofSystem());
}

export function switchTheme() {
  const other = theme.value === 'dark' ? 'light' : 'dark';
  const chosen = other === ofSystem() ? null : other;
  store('theme', chosen);
  apply(chosen);
}

apply(stored('theme'));
prefersDark.addEventListener('change', () => apply(stored('theme')));
