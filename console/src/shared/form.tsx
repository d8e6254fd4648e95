// The form of a dialog. Its title and its buttons stay in sight, and everything between them scrolls.
import type { ComponentChildren } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { type ApiRequest, Refused, dryRun, sendConfirmed } from "./api.js";
import { type Command, commandOf } from "./command.js";
import { type Risk, riskOf } from "./danger.js";
import type { Field, Question, Values } from "./dialog.js";
import { Input, read } from "./fields.js";
import { Icon } from "./icons.js";
import { Text } from "./parts.js";

/** Number of fields from which a dialog is wide. */
const MANY_FIELDS = 7;

/** Throws an error for the first required field that is empty. The browser's own message cannot reach a folded field. */
function demandRequired(form: HTMLFormElement, fields: Field[]) {
  const name = form.querySelector("[name]:invalid")?.getAttribute("name");
  const field = fields.find((field) => field.name === name);
  if (field) throw new Refused(0, field.kind === "check" ? "Tick this box to continue" : `${field.label}: this field is required`, "", field.name);
}

/** Returns the field of an error. A form is flat, so that is the innermost known part of a path such as `cloud_init.user`. */
function fieldOf({ field: path = "" }: Refused, fields: Field[]) {
  const parts = path.split(/[.[]/).map((part) => part.replace(/^(add|remove)_/, ""));
  const named = (part: string) => fields.find(({ name, sentAs }) => [name.replace(/^(add|remove)_/, ""), sentAs].includes(part));
  return parts.map(named).findLast(Boolean);
}

function Wrong({ error, fields }: { error: Refused; fields: Field[] }) {
  const labelOf = (name: string) => fields.find((field) => field.name === name)?.label;
  const worded = (text: string) => text.replace(/`(\w+)`/g, (all, name) => (labelOf(name) ? `“${labelOf(name)}”` : all));
  return (
    <p class="wrong" id="wrong" role="alert">
      <Icon of="critical" />
      <span><Text of={worded(error.message)} />{error.hint && <> – <Text of={worded(error.hint)} /></>}</span>
    </p>
  );
}

/** Shows a command, or the reason why there is none. */
function CommandLine({ of, fields }: { of: Command | string; fields: Field[] }) {
  const [copied, setCopied] = useState("");
  if (typeof of === "string") return <div class="command"><small>{of}</small></div>;

  const copy = () => void navigator.clipboard.writeText(of.line).then(() => setCopied(of.line), () => {});
  const files = of.files.map(({ file, field }) => `Put “${fields.find(({ name }) => name === field)?.label ?? field}” into the file ${file}.`);
  return (
    <div class="command">
      <code tabIndex={0}>{of.line.split(" ").map((word, at) => <>{at > 0 && " "}<span>{word}</span></>)}</code>
      <button type="button" onClick={copy}>{copied === of.line ? "Copied" : "Copy"}</button>
      {files.length > 0 && <small>{files.join(" ")}</small>}
    </div>
  );
}

type Props = Question & { close: () => void; notify: (text: ComponentChildren) => void };

export function DialogForm(props: Props) {
  const { title, about, fields = [], verb, dismiss = "Cancel", account, plan, request, equivalent = request, summary, back, name, done, close, notify, act } = props;
  const box = useRef<HTMLDialogElement>(null);
  const form = useRef<HTMLFormElement>(null);
  const [wrong, setWrong] = useState<Refused>();
  const [planned, setPlanned] = useState<ComponentChildren>();
  const [summed, setSummed] = useState<ComponentChildren>();
  const [isBusy, setBusy] = useState(false);
  const [typedNow, setTyped] = useState("");
  const [risk, setRisk] = useState<Risk>();
  const [command, setCommand] = useState<Command | string>();
  const [choices, setChoices] = useState<Values>(() => Object.fromEntries(fields.map(({ name, value }) => [name, value])));
  const assessments = useRef(0);
  const { warnings = [], typed } = risk ?? {};
  const present = fields.filter(({ when }) => when?.(choices) ?? true);
  const wrongField = wrong && fieldOf(wrong, present);

  const withLosses = async (sent: ApiRequest) => riskOf(sent, riskOf(sent).mayLose ? (await dryRun<{ losses: string[] }>(...sent)).losses : [], name);
  const assess = async () => {
    const turn = ++assessments.current;
    const sent = request!(read(form.current!, fields));
    const known = riskOf(sent, [], name);
    setRisk(known);
    // Counting losses may be slow, so an otherwise harmless form does it only when it is submitted.
    const found = known.warnings.length ? await withLosses(sent) : known;
    if (turn === assessments.current) setRisk(found);
  };
  const look = async () => {
    // The form may be incomplete. Submitting it assesses the risk again, and shows any error.
    if (request) assess().catch(() => {});
    if (!plan || !form.current) return;
    try {
      setPlanned(await plan(read(form.current, fields)));
      setWrong(undefined);
    } catch (error) {
      setPlanned(undefined);
      setWrong(error as Refused);
    }
  };
  const currentCommand = () => {
    try {
      demandRequired(form.current!, fields);
      return commandOf(equivalent!(read(form.current!, fields))) ?? "No single command matches the form as it is now.";
    } catch (error) {
      return `The command appears when the form is complete. ${(error as Refused).message}.`;
    }
  };
  const updateCommand = () => command && setCommand(currentCommand());
  const noteChoices = () => setChoices(read(form.current!, fields.filter(({ kind }) => kind === "check" || kind === "one" || kind === "choice")));

  useEffect(() => box.current?.showModal(), []);
  // This runs after a change has added or removed fields.
  useEffect(() => {
    void look();
    updateCommand();
  }, [choices]);
  useEffect(() => {
    if (warnings.length) form.current?.querySelector(".body")?.lastElementChild?.scrollIntoView({ block: "nearest" });
  }, [warnings.length]);
  useEffect(() => {
    const place = form.current?.querySelector("#wrong")?.closest(".field");
    place?.closest("details")?.setAttribute("open", "");
    if (!plan) place?.querySelector<HTMLElement>("[name]:not([type=hidden])")?.focus();
    place?.scrollIntoView({ block: "nearest" });
  }, [wrong]);
  useEffect(() => {
    if (summed) form.current?.querySelector<HTMLElement>("footer button:last-child")?.focus();
  }, [summed]);

  /** Returns true if the user has seen and confirmed all dangers of the request. Otherwise shows them. */
  const isConfirmed = async (sent: ApiRequest) => {
    assessments.current++;
    const found = await withLosses(sent);
    setRisk(found);
    return found.warnings.every((warning) => warnings.includes(warning)) && (!found.typed || found.typed === typedNow);
  };
  const proceed = async () => {
    demandRequired(form.current!, fields);
    const values = read(form.current!, fields);
    if (summary && !summed) return setSummed(await summary(values));

    // The user may close the dialog while the server counts the losses.
    const isOpen = () => !!box.current?.open;
    const sent = request?.(values);
    if (sent && !((await isConfirmed(sent)) && isOpen())) return;

    const said = sent ? await sendConfirmed<never>(...sent).then((answer) => done?.(answer, values)) : await act?.(values, isOpen);
    // This leaves another dialog open, if the action has opened one.
    close();
    if (said) notify(said);
  };
  const submit = async (event: Event) => {
    event.preventDefault();
    setBusy(true);
    try {
      await proceed();
      setWrong(undefined);
    } catch (error) {
      setWrong(error as Refused);
      setSummed(undefined);
    }
    setBusy(false);
  };

  const said = wrong && <Wrong error={wrong} fields={fields} />;
  const inputs = (them: Field[]) => (
    <div class="fields">{them.map((field) => <Input key={field.name} field={field} wrong={field === wrongField ? said : undefined} />)}</div>
  );
  const rare = present.filter((field) => field.isRare);
  const goBack = summed ? () => setSummed(undefined) : back;
  return (
    <dialog ref={box} class={fields.length >= MANY_FIELDS ? "form roomy" : "form"} aria-label={title} onClose={close}>
      <form ref={form} onSubmit={submit} onChange={noteChoices} onInput={updateCommand} autocomplete="off" noValidate>
        <h2>{title}</h2>
        <div class="body">
          {about && <p>{about}</p>}
          {account && <input autocomplete="username" value={account} readOnly hidden />}
          <div class="entries" hidden={!!summed}>
            {inputs(present.filter((field) => !field.isRare))}
            {rare.length > 0 && <details><summary>More options</summary>{inputs(rare)}</details>}
          </div>
          {summed}
          {planned && <div class="plan">{planned}</div>}
          {warnings.length > 0 && <div class="plan" role="alert">{warnings.map((warning) => <p key={warning}><Icon of="warning" /> <Text of={warning} /></p>)}</div>}
          {typed && (
            <div class="field">
              <label for="typed">Type <b>{typed}</b> to confirm</label>
              <input id="typed" value={typedNow} onInput={(event) => setTyped(event.currentTarget.value)} onChange={(event) => event.stopPropagation()} autofocus />
            </div>
          )}
        </div>
        {!wrongField && said}
        {command && <CommandLine of={command} fields={fields} />}
        <footer>
          {equivalent && <button type="button" class="bare" aria-expanded={!!command} onClick={() => setCommand(command ? undefined : currentCommand())}>Command line</button>}
          <span class="buttons">
            {goBack && <button type="button" onClick={goBack}>Back</button>}
            {dismiss && <button type="button" autofocus={!fields.length} onClick={() => box.current?.close()}>{dismiss}</button>}
            <button class={warnings.length ? "danger" : "main"} disabled={isBusy || (!!typed && typedNow !== typed)}>
              {isBusy ? "…" : summary && !summed ? "Review" : verb}
            </button>
          </span>
        </footer>
      </form>
    </dialog>
  );
}
