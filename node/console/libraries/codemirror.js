// The parts of CodeMirror that the editor uses.
import { StyleModule } from 'style-mod';

export { acceptCompletion, autocompletion, closeBrackets, closeBracketsKeymap } from '@codemirror/autocomplete';
export { completionKeymap, snippetCompletion, startCompletion } from '@codemirror/autocomplete';
export { defaultKeymap, history, historyKeymap, indentWithTab } from '@codemirror/commands';
export { yaml } from '@codemirror/lang-yaml';
export { bracketMatching, HighlightStyle, indentOnInput, indentUnit } from '@codemirror/language';
export { ensureSyntaxTree, syntaxHighlighting, syntaxTree } from '@codemirror/language';
export { forceLinting, linter, lintGutter, lintKeymap, setDiagnostics } from '@codemirror/lint';
export { Compartment, EditorSelection, EditorState, Prec } from '@codemirror/state';
export { drawSelection, EditorView, highlightActiveLine, highlightActiveLineGutter } from '@codemirror/view';
export { highlightSpecialChars, hoverTooltip, keymap, lineNumbers, placeholder, tooltips } from '@codemirror/view';
export { classHighlighter, tags } from '@lezer/highlight';

// The Content-Security-Policy refuses <style> elements. CodeMirror constructs a stylesheet instead only for a root
// without a head, so it gets such a view of the document.
const root = /** @type {ShadowRoot} */ ({
  ownerDocument: document,
  get adoptedStyleSheets() {
    return document.adoptedStyleSheets;
  },
  set adoptedStyleSheets(sheets) {
    document.adoptedStyleSheets = sheets;
  },
});
const mount = StyleModule.mount;
StyleModule.mount = (_, modules) => mount(root, modules);
