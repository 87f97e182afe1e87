// The text area of the editor: CodeMirror with YAML or a query, completion, and problems in place.
import { Icon, Prose } from '../../ui.js';
import * as cm from '../../vendor/codemirror.js';
import { html, useLayoutEffect, useRef } from '../../vendor/preact.js';
import { isError, problemText } from './problems.js';

/**
 * @typedef {object} Props
 * @property {string} text
 * @property {boolean} [isQuery] SQL in place of YAML
 * @property {Api<'FileProblem'>[] | undefined} problems those of `text`; none while it is being checked
 * @property {(text: string) => void} onChange
 * @property {(cursor: number) => void} [onCursor]
 * @property {() => void} onSubmit
 * @property {(text: string, cursor: number) => ReturnType<typeof import('./completion.js').complete>} complete
 * @property {{current: ((problem: Api<'FileProblem'>) => void) | null}} reveal gets a function that goes to a problem
 * @property {{current: ((text: string) => void) | null}} [insert] gets a function that types at the cursor
 */

const COLOURS = cm.HighlightStyle.define([
  { tag: cm.tags.propertyName, color: 'var(--code-key)' },
  { tag: cm.tags.string, color: 'var(--code-string)' },
  { tag: [cm.tags.labelName, cm.tags.typeName, cm.tags.keyword], color: 'var(--code-keyword)' },
  { tag: [cm.tags.comment, cm.tags.punctuation], color: 'var(--text-muted)' },
]);

/** Returns the word at the place of a problem. @param {cm.EditorView} view @param {Api<'FileProblem'>} problem */
function rangeOf({ state: { doc } }, problem) {
  const line = doc.line(Math.min(Math.max(problem.line, 1), doc.lines));
  // The node counts characters, and JavaScript counts some of them twice.
  const start = [...line.text].slice(0, Math.max(problem.column - 1, 0)).join('').length;
  const word = /^(?:"[^"]*"|'[^']*'|.[^\s,\]}]*?(?=:?(?:[\s,\]}]|$)))/.exec(line.text.slice(start))?.[0] ?? '';
  return { from: line.from + start, to: line.from + start + word.length };
}

/**
 * If Chromium replaces a selection itself, it adds inline styles, which the Content-Security-Policy refuses.
 * @param {InputEvent} event @param {cm.EditorView} view
 */
function replaceSelection({ inputType, data }, view) {
  if (inputType !== 'insertText' || data === null || view.state.selection.main.empty) return false;
  view.dispatch(view.state.replaceSelection(data), { userEvent: 'input.type', scrollIntoView: true });
  return true;
}

/** Tab is not bound to indentation, so that it leaves the editor. @param {{current: Props}} latest */
function extensions(latest) {
  /** @param {import('@codemirror/autocomplete').CompletionContext} context */
  async function source(context) {
    const { state, pos, explicit } = context;
    // Otherwise CodeMirror waits for this answer while the user types on, and does not ask again if it is null.
    context.addEventListener('abort', () => {}, { onDocChange: true });
    const found = await latest.current.complete(state.doc.toString(), pos);
    const isWanted = explicit || found.from < pos || state.sliceDoc(pos - 2, pos) === ': ';
    // With a whole word and nothing else to offer, Enter begins a new line.
    const isDone = found.options.some(({ label, apply = label }) => apply === state.sliceDoc(found.from, pos));
    return isWanted && (explicit || !isDone) ? found : null;
  }
  const submit = () => {
    latest.current.onSubmit();
    return true;
  };
  const keys = [
    { key: 'Tab', run: cm.acceptCompletion },
    { key: 'Mod-Enter', run: submit },
    { key: 'Mod-s', run: submit },
  ];
  const { isQuery } = latest.current;
  return [
    [cm.lintGutter(), cm.lineNumbers(), cm.highlightActiveLine(), cm.highlightActiveLineGutter()],
    isQuery ? cm.placeholder('SELECT … FROM topic') : [cm.yaml(), cm.syntaxHighlighting(COLOURS)],
    [cm.bracketMatching(), cm.closeBrackets(), cm.indentOnInput()],
    [cm.history(), cm.EditorView.lineWrapping],
    cm.autocompletion({
      override: [source],
      // The list then does not scroll. The arrow keys turn its pages.
      maxRenderedOptions: 16,
      icons: false,
      activateOnCompletion: ({ apply }) => apply !== undefined,
    }),
    cm.keymap.of([...keys, ...cm.closeBracketsKeymap, ...cm.defaultKeymap, ...cm.historyKeymap]),
    cm.EditorView.domEventHandlers({ beforeinput: replaceSelection }),
    cm.EditorView.contentAttributes.of({ 'aria-label': isQuery ? 'Query' : 'Pipeline file', tabindex: '0' }),
    cm.EditorView.updateListener.of(({ state, docChanged, selectionSet }) => {
      if (docChanged) latest.current.onChange(state.doc.toString());
      if (docChanged || selectionSet) latest.current.onCursor?.(state.selection.main.head);
    }),
  ];
}

/** @param {Props} props */
export function Code(props) {
  const { text, problems, reveal, insert } = props;
  const parent = useRef(/** @type {HTMLElement | null} */ (null));
  const editor = useRef(/** @type {cm.EditorView | null} */ (null));
  const latest = useRef(props);
  latest.current = props;
  useLayoutEffect(() => {
    const view = new cm.EditorView({
      doc: latest.current.text,
      extensions: extensions(latest),
      parent: parent.current ?? undefined,
    });
    editor.current = view;
    reveal.current = (problem) => {
      view.dispatch({ selection: { anchor: rangeOf(view, problem).from }, scrollIntoView: true });
      view.focus();
    };
    if (insert) {
      insert.current = (typed) => {
        view.dispatch(view.state.replaceSelection(typed), { scrollIntoView: true });
        view.focus();
      };
    }
    return () => view.destroy();
  }, [reveal, insert]);
  useLayoutEffect(() => {
    const view = editor.current;
    if (view && view.state.doc.toString() !== text)
      view.dispatch({ changes: { from: 0, to: view.state.doc.length, insert: text } });
  }, [text]);
  useLayoutEffect(() => {
    const view = editor.current;
    if (!view || !problems) return;
    /** @param {Api<'FileProblem'>} problem */
    const diagnostic = (problem) => ({
      ...rangeOf(view, problem),
      severity: /** @type {'error' | 'warning'} */ (isError(problem) ? 'error' : 'warning'),
      message: problemText(problem),
    });
    view.dispatch(cm.setDiagnostics(view.state, problems.filter(({ line }) => line > 0).map(diagnostic)));
  }, [problems]);
  return html`<div class="code" ref=${parent} />`;
}

/** @param {{problems?: Api<'FileProblem'>[], error?: Error, reveal: Props['reveal']}} props */
export function ProblemList({ problems = [], error, reveal }) {
  const shown = error
    ? [{ severity: /** @type {const} */ ('error'), file: '', line: 0, column: 0, message: error.message, remedy: null }]
    : problems;
  if (shown.length === 0) return null;
  return html`<ul class="editor-problems" aria-label="Problems">
    ${shown.map(
      (problem) => html`<li>
        <button type="button" onClick=${() => reveal.current?.(problem)}>
          <span class=${isError(problem) ? 'text-danger' : 'text-warning'}><${Icon} name=${isError(problem) ? 'error' : 'warning'} /></span>
          <span class="grow"><${Prose} text=${problemText(problem)} /></span>
          ${problem.line > 0 && html`<span class="muted nowrap">Line ${problem.line}</span>`}
        </button>
      </li>`,
    )}
  </ul>`;
}
