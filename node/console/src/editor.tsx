// The query editor: CodeMirror with completion for SQL and PromQL, and marks for the current statement and the last error.

import { acceptCompletion, autocompletion, closeBrackets, closeBracketsKeymap, closeCompletion, completionKeymap, completionStatus } from "@codemirror/autocomplete";
import { defaultKeymap, history, historyKeymap } from "@codemirror/commands";
import { SQLDialect, sql, type SQLNamespace } from "@codemirror/lang-sql";
import { bracketMatching, HighlightStyle, syntaxHighlighting } from "@codemirror/language";
import { Compartment, EditorState, type Extension, Prec, StateEffect, StateField } from "@codemirror/state";
import { Decoration, type DecorationSet, drawSelection, EditorView, keymap, lineNumbers, placeholder } from "@codemirror/view";
import { tags } from "@lezer/highlight";
import { useEffect, useLayoutEffect, useRef } from "preact/hooks";
import { quoteIdentifier, sqlName, type Table } from "./api.ts";
import { columnsAndFunctions } from "./completion.ts";
import { type Language, LANGUAGES } from "./language.tsx";
import { promqlLanguage } from "./promql-completion.ts";
import { planSteps } from "./session.ts";
import { type Span, splitStatements } from "./statements.ts";
import type { TimeRange } from "./time-range.ts";

/** CodeMirror expects single spaces between keywords. */
const singleSpaced = (text: string) => text.replace(/\s+/g, " ");

/** The keywords of those DuckDB statements that a gateway accepts. */
const duckdbDialect = SQLDialect.define({
  keywords: singleSpaced(`add all alter and anti any as asc asof between by case cast column create cross cube current default
    delete desc describe distinct drop else end escape except exclude exists explain filter first following for from full
    glob group grouping having if ilike in inner insert intersect interval into is join last lateral left like limit
    natural not null nulls offset on or order outer over partition partitioned pivot positional preceding qualify range
    recursive replace right rollup row rows sample select semi sets show similar summarize table tables then to try_cast
    unbounded union unpivot using values view when where window with within`),
  types: singleSpaced(`bigint bit blob boolean decimal double enum float hugeint integer real smallint struct timestamp
    timestamptz tinyint ubigint uhugeint uinteger union usmallint utinyint uuid varchar`),
  builtin: "true false",
  doubleDollarQuotedStrings: true,
  operatorChars: "+-*/<>=~!@#%^&|`?",
  caseInsensitiveIdentifiers: true,
});

const highlightStyle = HighlightStyle.define([
  { tag: tags.keyword, color: "var(--keyword)", fontWeight: "600" },
  { tag: [tags.string, tags.special(tags.string)], color: "var(--string)" },
  { tag: [tags.number, tags.bool, tags.null], color: "var(--number)" },
  { tag: [tags.typeName, tags.labelName], color: "var(--type)" },
  { tag: [tags.function(tags.variableName), tags.logicOperator], color: "var(--keyword)" },
  { tag: tags.comment, color: "var(--dim)", fontStyle: "italic" },
]);

const editorTheme = EditorView.theme({
  "&": { height: "100%", fontSize: "var(--editor-size)", backgroundColor: "var(--surface)", color: "var(--text)" },
  "&.cm-focused": { outline: "none" },
  ".cm-scroller": { fontFamily: "var(--mono)", lineHeight: "1.6" },
  ".cm-content": { padding: "10px 0", caretColor: "var(--accent)" },
  ".cm-line": { padding: "0 12px 0 10px" },
  ".cm-cursor": { borderLeftColor: "var(--accent)", borderLeftWidth: "2px" },
  ".cm-gutters": { backgroundColor: "var(--surface)", color: "var(--dim)", border: "none", paddingLeft: "6px" },
  ".cm-placeholder": { color: "var(--dim)" },
  "&.cm-focused > .cm-scroller > .cm-selectionLayer .cm-selectionBackground, .cm-selectionBackground": {
    background: "var(--selection)",
  },
  "&.cm-focused .cm-matchingBracket": { backgroundColor: "var(--selection)" },
  ".cm-current": { boxShadow: "inset 2px 0 var(--accent)" },
  ".cm-wrong": { textDecoration: "underline wavy var(--bad)", textUnderlineOffset: "4px", backgroundColor: "var(--bad-soft)" },
  ".cm-tooltip": {
    border: "1px solid var(--line)",
    borderRadius: "8px",
    backgroundColor: "var(--raised)",
    color: "var(--text)",
    boxShadow: "var(--shadow)",
    overflow: "hidden",
  },
  ".cm-tooltip-autocomplete > ul": { fontFamily: "var(--mono) !important", fontSize: "12.5px", maxHeight: "15em !important", borderRadius: "7px" },
  ".cm-tooltip-autocomplete > ul > li": { padding: "3px 10px !important" },
  ".cm-tooltip-autocomplete > ul > li[aria-selected]": { background: "var(--accent) !important", color: "var(--on-accent) !important" },
  ".cm-tooltip.cm-tooltip-autocomplete": { overflow: "visible" },
  ".cm-tooltip.cm-completionInfo": { padding: "4px 10px", fontSize: "12.5px" },
  ".cm-completionDetail": { fontStyle: "normal", opacity: "0.75", marginLeft: "1.5em" },
});

/** Marks the position of the last error. Replacing the text there removes the mark. */
const setErrorMark = StateEffect.define<Span | undefined>();
const errorMark = StateField.define<DecorationSet>({
  create: () => Decoration.none,
  update(marks, change) {
    marks = change.docChanged ? marks.map(change.changes) : marks;
    for (const effect of change.effects) {
      if (!effect.is(setErrorMark)) continue;
      const { from, to } = effect.value ?? { from: 0, to: 0 };
      marks = to > from && to <= change.state.doc.length
        ? Decoration.set(Decoration.mark({ class: "cm-wrong" }).range(from, to))
        : Decoration.none;
    }
    return marks;
  },
  provide: (field) => EditorView.decorations.from(field),
});

/** Marks the lines of the statement that would run, if there are several. */
const currentStatement = EditorView.decorations.compute(["doc", "selection"], (state) => {
  const text = state.doc.toString();
  // Longer texts usually insert data. There, this would cost more than it helps.
  const { main } = state.selection;
  const span = main.empty && text.length < 100_000 && splitStatements(text).length > 1 && planSteps(text, main)[0];
  if (!span) return Decoration.none;
  const marks = [];
  const last = state.doc.lineAt(span.to).number;
  for (let line = state.doc.lineAt(span.from).number; line <= last; line += 1) {
    marks.push(Decoration.line({ class: "cm-current" }).range(state.doc.line(line).from));
  }
  return Decoration.set(marks);
});

function sqlLanguage(tables: Table[]): Extension {
  const schema: SQLNamespace = Object.fromEntries(
    tables.map((table) => [
      table.name.replaceAll(".", "\\."),
      {
        self: { label: table.name, apply: sqlName(table), type: "type", detail: "table" },
        children: table.columns.map(({ name, type }) => ({ label: name, apply: quoteIdentifier(name), type: "property", detail: type })),
      },
    ]),
  );
  return [
    sql({ dialect: duckdbDialect, schema, upperCaseKeywords: true }),
    duckdbDialect.language.data.of({ autocomplete: columnsAndFunctions(tables) }),
    currentStatement,
  ];
}

export interface EditorProps {
  /** The tab's id. If it changes, the editor shows `text`, or what it last had for that tab. */
  tab: number;
  text: string;
  language: Language;
  tables: Table[];
  /** PromQL completes the names and values of this time. */
  range: TimeRange;
  errorSpan?: Span;
  hint: string;
  onChange(text: string): void;
  onRun(selection: Span): void;
}

/** What other components can do with the editor. */
export interface EditorHandle {
  run(): void;
  insert(text: string): void;
  focus(): void;
}

export function Editor({ handle, ...props }: EditorProps & { handle: { current: EditorHandle | undefined } }) {
  const host = useRef<HTMLDivElement>(null);
  const view = useRef<EditorView | undefined>(undefined);
  const languageCompartment = useRef(new Compartment()).current;
  /** Each tab's text with its cursor and undo history. */
  const tabStates = useRef(new Map<number, EditorState>()).current;
  const shownTab = useRef(props.tab);
  const latest = useRef(props);
  latest.current = props;

  const languageExtension = (): Extension => {
    const { language, tables, hint } = latest.current;
    return [
      language === "sql" ? sqlLanguage(tables) : promqlLanguage(() => latest.current.range),
      placeholder(hint),
      EditorView.contentAttributes.of({ "aria-label": LANGUAGES[language], autocapitalize: "off", spellcheck: "false" }),
    ];
  };

  const createState = () => {
    const run = (view: EditorView) => {
      closeCompletion(view);
      const { from, to } = view.state.selection.main;
      latest.current.onRun({ from, to });
      return true;
    };
    return EditorState.create({
      doc: latest.current.text,
      extensions: [
        Prec.highest(
          keymap.of([
            { key: "Mod-Enter", run },
            { key: "Tab", run: acceptCompletion },
          ]),
        ),
        Prec.highest(
          EditorView.domEventHandlers({
            keydown: (event, view) => {
              // Escape closes only the completion list. Otherwise the page would cancel the running statement too.
              if (event.key === "Escape" && completionStatus(view.state) === "active") event.stopPropagation();
              return false;
            },
          }),
        ),
        keymap.of([...closeBracketsKeymap, ...completionKeymap, ...defaultKeymap, ...historyKeymap]),
        lineNumbers(),
        history(),
        drawSelection(),
        bracketMatching(),
        closeBrackets(),
        autocompletion({ icons: false }),
        languageCompartment.of(languageExtension()),
        syntaxHighlighting(highlightStyle),
        editorTheme,
        errorMark,
        EditorView.lineWrapping,
        EditorView.updateListener.of((update) => {
          if (update.docChanged) latest.current.onChange(update.state.doc.toString());
        }),
      ],
    });
  };

  useLayoutEffect(() => {
    // In a shadow root, CodeMirror adds its styles without a <style> element, which the security policy would block.
    const root = host.current!.shadowRoot ?? host.current!.attachShadow({ mode: "open" });
    const editor = new EditorView({ state: createState(), parent: root, root });
    view.current = editor;
    handle.current = {
      run: () => latest.current.onRun({ from: editor.state.selection.main.from, to: editor.state.selection.main.to }),
      insert: (text) => {
        editor.dispatch(editor.state.replaceSelection(text));
        editor.focus();
      },
      focus: () => editor.focus(),
    };
    return () => editor.destroy();
  }, []);

  // A layout effect runs before the next key press, which belongs to the new tab.
  useLayoutEffect(() => {
    if (shownTab.current === props.tab) return;
    tabStates.set(shownTab.current, view.current!.state);
    shownTab.current = props.tab;
    view.current!.setState(tabStates.get(props.tab) ?? createState());
  }, [props.tab]);

  useEffect(() => {
    view.current!.dispatch({ effects: languageCompartment.reconfigure(languageExtension()) });
  }, [props.tables, props.tab, props.language]);

  useEffect(() => {
    const effects: StateEffect<unknown>[] = [setErrorMark.of(props.errorSpan)];
    if (props.errorSpan) effects.push(EditorView.scrollIntoView(Math.min(props.errorSpan.from, view.current!.state.doc.length)));
    view.current!.dispatch({ effects });
  }, [props.errorSpan, props.tab]);

  return <div class="editor" ref={host} />;
}
