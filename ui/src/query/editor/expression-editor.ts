// The expression field as an editor. It is loaded beside the page: a plain field takes what is typed until it is here.
import { acceptCompletion, autocompletion, closeBrackets, closeBracketsKeymap } from '@codemirror/autocomplete';
import { closeCompletion, completionKeymap, completionStatus } from '@codemirror/autocomplete';
import {
  selectedCompletion,
  selectedCompletionIndex,
  startCompletion,
  type Completion,
  type CompletionContext,
} from '@codemirror/autocomplete';
import { defaultKeymap, history, historyKeymap, insertNewlineAndIndent } from '@codemirror/commands';
import { bracketMatching, forceParsing, HighlightStyle, syntaxHighlighting } from '@codemirror/language';
import { setDiagnostics } from '@codemirror/lint';
import { EditorState, Prec } from '@codemirror/state';
import { EditorView, keymap, placeholder, tooltips } from '@codemirror/view';
import { tags } from '@lezer/highlight';
import { PromQLExtension } from '@prometheus-io/codemirror-promql';
import { completeDottedNames, completePromql } from './completion-client';

export interface EditorEvents {
  onRun: () => void;
  onChange: (text: string) => void;
  /** Up in the first line, and down in the last. They return whether there was another expression to show. */
  onOlder: () => boolean;
  onNewer: () => boolean;
}

/** A place in the text that the server did not understand. */
export interface Mistake {
  from: number;
  to: number;
  message: string;
}

const highlighting = HighlightStyle.define([
  { tag: [tags.keyword, tags.function(tags.variableName), tags.modifier], color: 'var(--code-word)' },
  { tag: [tags.string, tags.special(tags.string)], color: 'var(--code-string)' },
  { tag: tags.number, color: 'var(--code-number)' },
  { tag: tags.labelName, color: 'var(--code-label)' },
  { tag: tags.operator, color: 'var(--ink-2)' },
  { tag: tags.comment, color: 'var(--ink-2)', fontStyle: 'italic' },
]);

const promql = new PromQLExtension().setComplete({ completeStrategy: { promQL: complete } });
checkOnlyWhatIsParsed(promql);

/** On a busy machine the check would read half a syntax tree, and find mistakes that are none. */
function checkOnlyWhatIsParsed(extension: PromQLExtension): void {
  const linter = extension.getLinter();
  extension.setLinter({
    promQL: () => {
      const check = linter.promQL();
      return (view) => (forceParsing(view) ? check.call(linter, view) : []);
    },
  });
}

/** An expression often ends with a bracket, where Enter would take the first operator of the list instead of running it. */
function complete(context: CompletionContext) {
  return !context.explicit && context.matchBefore(/[)\]}]\s*/) ? null : completePromql(context).catch(() => null);
}

export class ExpressionEditor {
  private readonly view: EditorView;

  constructor(parent: HTMLElement, text: string, events: EditorEvents) {
    this.view = new EditorView({ parent, state: EditorState.create({ doc: text, extensions: extensions(events) }) });
  }

  get text(): string {
    return this.view.state.doc.toString();
  }

  set text(text: string) {
    if (text === this.text) return;
    const changes = { from: 0, to: this.view.state.doc.length, insert: text };
    this.view.dispatch({ changes, selection: { anchor: text.length } });
  }

  focus(): void {
    this.view.focus();
  }

  mark(mistake: Mistake | undefined): void {
    const end = this.view.state.doc.length;
    const diagnostics = mistake && {
      from: Math.min(mistake.from, end),
      to: Math.min(mistake.to, end),
      severity: 'error' as const,
      message: mistake.message,
    };
    this.view.dispatch(setDiagnostics(this.view.state, diagnostics ? [diagnostics] : []));
  }

  destroy(): void {
    this.view.destroy();
  }
}

function extensions(events: EditorEvents) {
  return [
    Prec.highest(keymap.of(ownKeys(events))),
    history(),
    closeBrackets(),
    bracketMatching(),
    syntaxHighlighting(highlighting),
    promql.asExtension(),
    EditorState.languageData.of(() => [{ autocomplete: completeDottedNames }]),
    EditorView.lineWrapping,
    autocompletion({ icons: false, activateOnTypingDelay: 40, maxRenderedOptions: 60 }),
    tooltips({ parent: document.body }),
    keymap.of([...closeBracketsKeymap, ...completionKeymap, ...historyKeymap, ...defaultKeymap]),
    placeholder('A metric or an expression'),
    EditorView.contentAttributes.of({
      'aria-label': 'PromQL expression',
      autocapitalize: 'off',
      spellcheck: 'false',
    }),
    EditorView.updateListener.of((update) => {
      if (update.docChanged) events.onChange(update.state.doc.toString());
      // Proposals that arrive after the field was left would cover the page for good.
      const isLeft = document.activeElement !== update.view.contentDOM;
      if (isLeft && completionStatus(update.state) === 'active') closeCompletion(update.view);
    }),
  ];
}

function ownKeys(events: EditorEvents) {
  return [
    {
      key: 'Enter',
      run: (view: EditorView) => {
        const isOpen = completionStatus(view.state) === 'active';
        const proposal = selectedCompletion(view.state);
        const isMeant = !isTyped(view.state, proposal) && !isStrayKeyword(view.state, proposal);
        if (isOpen && isMeant && acceptCompletion(view)) return true;
        closeCompletion(view);
        events.onRun();
        return true;
      },
    },
    { key: 'Tab', run: acceptCompletion },
    { key: 'Shift-Enter', run: insertNewlineAndIndent },
    { key: 'Ctrl-Space', run: startCompletion },
    { key: 'ArrowUp', run: (view: EditorView) => isAtEdge(view, 'first') && events.onOlder() },
    { key: 'ArrowDown', run: (view: EditorView) => isAtEdge(view, 'last') && events.onNewer() },
    {
      key: 'Escape',
      run: (view: EditorView) => {
        if (completionStatus(view.state)) return false;
        view.contentDOM.blur();
        return true;
      },
    },
  ];
}

/** Whether the proposal would add nothing: who typed a whole name wants to run it. A name with dots lacks quotes. */
function isTyped({ doc, selection }: EditorState, proposal: Completion | null): boolean {
  return (
    proposal !== null &&
    !proposal.label.includes('.') &&
    doc.sliceString(0, selection.main.head).endsWith(proposal.label)
  );
}

/** Whether the first proposal is a keyword that only contains the typed word, as `group` does `up`. */
function isStrayKeyword(state: EditorState, proposal: Completion | null): boolean {
  const word = /\w*$/.exec(state.doc.sliceString(0, state.selection.main.head))![0];
  const isKeyword = proposal?.type === 'keyword' || proposal?.type === 'function';
  return isKeyword && selectedCompletionIndex(state) === 0 && !proposal.label.startsWith(word);
}

function isAtEdge(view: EditorView, line: 'first' | 'last'): boolean {
  const { doc, selection } = view.state;
  const number = doc.lineAt(selection.main.head).number;
  return completionStatus(view.state) === null && number === (line === 'first' ? 1 : doc.lines);
}
