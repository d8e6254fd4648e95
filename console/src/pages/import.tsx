// The page of an import or of its plan: what was found, the choices, the progress and the results.
import type { ComponentChildren } from "preact";
import { useEffect, useState } from "preact/hooks";
import { checkImport, draft, openImport, openLogin } from "../actions/import.js";
import { Buttons } from "../shared/action.js";
import type { Answer } from "../shared/answer.js";
import { callApi } from "../shared/api.js";
import { showError } from "../shared/dialog.js";
import { bytes, count, span } from "../shared/format.js";
import { NotFound, Section, State, Text } from "../shared/parts.js";
import { go } from "../shared/place.js";
import { all, link, one, readOnlyReason } from "../shared/store.js";
import { type Column, Table } from "../shared/table.js";
import type { ApiError, ImportReport, ImportState, ImportVms, ImportedVm, SourceDevice, Task } from "../shared/types.js";

const POLL_MS = 1000;
/** A longer list of VMs is folded. */
const MAX_OPEN_NAMES = 6;

const TONES = {
  waiting: "off", checking: "busy", copying: "busy", ready: "ok", imported: "ok", "already-imported": "info", refused: "critical", failed: "critical", cancelled: "off",
  "awaits-last-run": "info",
  preparing: "busy", unprepared: "critical",
} as const satisfies Record<ImportState, string>;

const isHere = (it: ImportedVm) => it.state === "imported" || it.state === "already-imported" || it.state === "unprepared";
const label = (it: ImportedVm) => it.original_name || it.key;
// The page has its own way to choose a network.
const errorText = ({ detail, hint, field }: ApiError) => (hint && field !== "networks" ? `${detail} – ${hint.replace(/with `without` \S+$/, "by unticking under Hardware")}` : detail);
const sum = (vms: ImportedVm[], of: (it: ImportedVm) => number) => vms.reduce((total, it) => total + of(it), 0);
const duration = (ms: number) => span(Math.max(ms, 1000));

/** Fetches the report until the task has ended. Each request waits for the one before, so a slow host still gets through. */
function useReport({ id, state }: Task) {
  const [answer, setAnswer] = useState<Answer<ImportReport> & { isFinal?: boolean }>({});
  useEffect(() => {
    let isWanted = true;
    const load = async () => {
      const news: Answer<ImportReport> = await callApi<ImportReport>("GET", `/imports/${id}`).then((is) => ({ is }), (wrong) => ({ wrong }));
      if (!isWanted) return;
      const mayPass = !!news.wrong && (news.wrong.status === 0 || news.wrong.status >= 500);
      const isFinal = state !== "running" && !mayPass;
      // A failed request keeps the last report, but never makes it the final one.
      setAnswer((old) => (isFinal ? { ...news, isFinal } : { ...old, wrong: undefined, ...news }));
      if (!isFinal) setTimeout(load, POLL_MS);
    };
    void load();
    return () => void (isWanted = false);
  }, [state, link.value]);
  return answer;
}

function Result({ of: { state, progress } }: { of: ImportedVm }) {
  const hasBar = TONES[state] === "busy" && !!progress?.total_bytes;
  return (
    <>
      <State of={state} tone={TONES[state]} />
      {hasBar && <progress max={progress.total_bytes} value={progress.done_bytes} aria-label={state} />}
      {hasBar && !!progress.remaining_seconds && <small> {span(progress.remaining_seconds * 1000)} left</small>}
    </>
  );
}

function Hardware({ of: { vm, source_networks, boot_disk }, devices }: { of: ImportedVm; devices?: ComponentChildren }) {
  if (!vm) return null;
  const order = (vm.boot?.length ? vm.boot : ["disk"]).map((it) => (it === "disk" && boot_disk ? `disk ${boot_disk}` : it));
  const parts = [vm.windows && "Windows", vm.cpus && count(vm.cpus, "CPU"), vm.memory && bytes(vm.memory), count(vm.disks?.length ?? 0, "disk")];
  return (
    <details>
      <summary>{parts.filter(Boolean).join(", ")}</summary>
      <ul>
        <li>{vm.uefi ? "UEFI" : "BIOS"}{vm.secure_boot && ", Secure Boot"}{vm.tpm && ", TPM"}, boots from {order.join(", then ")}</li>
        {vm.disks?.map((disk, at) => <li key={at}>Disk {at + 1}: {[disk.size && bytes(disk.size), disk.bus, disk.source].filter(Boolean).join(", ")}</li>)}
        {vm.interfaces?.map((it, at) => <li key={at}>{source_networks[at]} → {[it.network, it.mac, it.model, it.down && "link down"].filter(Boolean).join(", ")}</li>)}
        {devices}
      </ul>
    </details>
  );
}

const Name = ({ of }: { of: ImportedVm }) => (isHere(of) || of.state === "awaits-last-run" ? <a href={`/vms/${of.name}`}>{of.name}</a> : <>{of.name}</>);

function VmTable({ vms, original = label, name = (it) => <Name of={it} />, devices }: { vms: ImportedVm[] } & Partial<Record<"original" | "name" | "devices", Column<ImportedVm>["show"]>>) {
  const ms = (it: ImportedVm) => it.elapsed_ms ?? it.estimated_ms;
  return (
    <Table rows={vms} id={(it) => it.key} empty="" texts
      columns={[
        { title: "Original", by: label, show: original },
        { title: "Name", by: (it) => it.name, show: name },
        { title: "Result", by: (it) => it.state, show: (it) => <Result of={it} /> },
        { title: "Hardware", by: () => "", show: (it) => <Hardware of={it} devices={devices?.(it)} />, wide: true },
        { title: "To read", by: (it) => it.read_bytes, show: (it) => it.read_bytes > 0 && bytes(it.read_bytes), right: true, wide: true },
        { title: "Time", by: (it) => ms(it) ?? 0, show: (it) => ms(it) != null && duration(ms(it)!), right: true, wide: true },
      ]} />
  );
}

const Names = ({ of }: { of: string[] }) =>
  of.length > MAX_OPEN_NAMES ? <details><summary>{of.length} VMs</summary>{of.join(", ")}</details> : <small>{of.join(", ")}</small>;

/** Lists each line once, with the VMs that it concerns. */
function Advice({ title, vms, lines }: { title: string; vms: ImportedVm[]; lines: (it: ImportedVm) => string[] }) {
  const concerned = new Map<string, string[]>();
  for (const it of vms) for (const line of new Set(lines(it))) concerned.set(line, [...(concerned.get(line) ?? []), label(it)]);
  return concerned.size > 0 && (
    <Section title={title}>
      <ul class="lines">
        {[...concerned].map(([line, names]) => <li key={line}><Text of={line} />{vms.length > 1 && <Names of={names} />}</li>)}
      </ul>
    </Section>
  );
}

const Differences = ({ vms }: { vms: ImportedVm[] }) => (
  <>
    <Advice title="Prepare the guest" vms={vms} lines={(it) => it.preparations} />
    <Advice title="Port filter" vms={vms} lines={(it) => it.filtered} />
    <Advice title="Changed" vms={vms} lines={(it) => it.changed} />
    <Advice title="Left out" vms={vms} lines={(it) => it.left_out} />
  </>
);

function Networks({ vms, chosen = {}, choose }: { vms: ImportedVm[]; chosen?: Record<string, string>; choose: (networks: Record<string, string>) => void }) {
  const planned = new Map<string, string | undefined>();
  for (const it of vms) it.source_networks.forEach((old, at) => planned.set(old, planned.get(old) ?? it.vm?.interfaces?.[at]?.network));
  return planned.size > 0 && (
    <Section title="Networks">
      <div class="facts">
        {[...planned].map(([old, network]) => (
          <label key={old}>
            {old}
            <select value={chosen[old] ?? network ?? ""} onChange={(event) => choose({ ...chosen, [old]: event.currentTarget.value })}>
              <option value="" disabled>choose a network</option>
              {all("network").map(({ name }) => <option key={name} value={name}>{name}</option>)}
              <option value="user">user (NAT)</option>
            </select>
          </label>
        ))}
      </div>
    </Section>
  );
}

async function startImport(request: ImportVms, vms: ImportedVm[]) {
  const { id } = await callApi<Task>("POST", "/imports", { ...request, only: vms.map((it) => it.key) });
  draft.value = { task: id, request, isPlan: false, ticks: {} };
  go(`/imports/${id}`);
}

/** A finished plan with its choices. A changed name, network or device needs another check, so that the page shows what is imported. */
function Choices({ vms }: { vms: ImportedVm[] }) {
  const { request, ticks } = draft.value!;
  const [checked] = useState(request);
  const [isBusy, setBusy] = useState(false);
  const change = (part: ImportVms) => (draft.value = { ...draft.value!, request: { ...draft.value!.request, ...part } });
  const tick = (them: ImportedVm[], is: boolean) => (draft.value = { ...draft.value!, ticks: { ...draft.value!.ticks, ...Object.fromEntries(them.map((it) => [it.key, is])) } });
  const entry = (it: ImportedVm, device: SourceDevice) => `${it.key}/${device.name}`;
  const keep = (name: string, is: boolean) => change({ without: [...(request.without ?? []).filter((other) => other !== name), ...(is ? [] : [name])] });
  const send = (act: () => Promise<void>) => () => (setBusy(true), act().catch(showError).finally(() => setBusy(false)));
  const chosen = vms.filter((it) => !isHere(it) && (ticks[it.key] ?? it.state === "ready"));
  const canImport = request === checked && chosen.length > 0;
  const isOff = isBusy || !!readOnlyReason.value;
  return (
    <>
      <Networks vms={vms} chosen={request.networks} choose={(networks) => change({ networks })} />
      <Section title="VMs" tools={<><button onClick={() => tick(vms.filter((it) => it.state === "ready"), true)}>Select all that are ready</button><button onClick={() => tick(vms, false)}>Select none</button></>}>
        <VmTable vms={vms}
          original={(it) => <label title={it.key}><input type="checkbox" checked={chosen.includes(it)} disabled={isHere(it)} onChange={(event) => tick([it], event.currentTarget.checked)} /> {label(it)}{it.error && it.original_name && <small> {it.key}</small>}</label>}
          name={(it) => isHere(it) ? <Name of={it} /> : (
            <input aria-label={`Name for ${label(it)}`} value={request.names?.[it.key] ?? it.name} spellcheck={false}
              onInput={(event) => change({ names: { ...request.names, [it.key]: event.currentTarget.value } })} />
          )}
          devices={(it) => !isHere(it) && it.devices?.map((device) => (
            <li key={device.name}>
              <label><input type="checkbox" name={entry(it, device)} checked={!request.without?.includes(entry(it, device))} onChange={(event) => keep(entry(it, device), event.currentTarget.checked)} /> Import {device.name} ({device.detail})</label>
            </li>
          ))} />
      </Section>
      <Differences vms={vms} />
      <div class="selection">
        {request !== checked && <small>Check your changes before the import.</small>}
        {canImport && <small>{bytes(sum(chosen, (it) => it.read_bytes))} to read{chosen.every((it) => it.estimated_ms != null) && `, in about ${duration(sum(chosen, (it) => it.estimated_ms!))}`}</small>}
        <button class={canImport ? "" : "main"} disabled={isOff} onClick={send(() => checkImport(request, ticks))}>Check again</button>
        <button class={canImport ? "main" : ""} disabled={isOff || !canImport} onClick={send(() => startImport(request, chosen))}>{request.warm ? "Copy" : "Import"} {count(chosen.length, "VM")}</button>
      </div>
    </>
  );
}

function Report({ task }: { task: Task }) {
  const { is: report, wrong, isFinal } = useReport(task);
  const own = isFinal && draft.value?.task === task.id ? draft.value : undefined;
  const vms = report?.vms ?? [];
  const counts = Object.keys(TONES).map((state) => [vms.filter((it) => it.state === state).length, state.replaceAll("-", " ")]);
  const error = report?.error ? errorText(report.error) : (task.error ?? (isFinal && wrong?.message));
  // The task's error would only repeat the first obstacle.
  const alert = report?.interruption ?? (!vms.some((it) => it.error) && error);
  return (
    <div class="import">
      <header class="page">
        <h1><Text of={task.description} /></h1>
        <span class="tools">
          <Buttons of="task" it={task} />
          {own && !own.isPlan && <button onClick={() => checkImport(own.request).catch(showError)}>Back to the selection</button>}
          {own?.request.fingerprint && error && <button onClick={() => openLogin(own.request).catch(showError)}>Log in again…</button>}
          {isFinal && report && <button onClick={() => openImport(own?.request)}>{own ? "Source and options…" : "New import…"}</button>}
        </span>
      </header>
      <p role="status">
        {vms.length > 0 ? `${counts.filter(([number]) => number).map((pair) => pair.join(" ")).join(", ")}.` : !isFinal && task.state === "running" && "Searching the source…"}
        {wrong && !isFinal && (vms.length > 0 || task.state !== "running") && <Text of={` The report is not up to date: ${wrong.message}. Trying again…`} />}
        {own?.isPlan && vms.some((it) => it.preparations.length) && " Before you import, read below the table how to prepare the guests."}
        {vms.some((it) => it.state === "copying" || it.state === "preparing") && " The import continues if you close this page."}
        {isFinal && vms.some((it) => it.state === "imported") && " Nothing was started. Keep the originals off when you start the VMs."}
        {isFinal && vms.some((it) => it.state === "awaits-last-run") && " Keep the snapshots. To finish, shut the originals down, and import again without “Warm run”."}
      </p>
      {alert && <p class="wrong" role="alert"><span><Text of={alert} /></span></p>}
      <Advice title="Obstacles" vms={vms} lines={(it) => (it.obstacles?.length ? it.obstacles : it.error ? [it.error] : []).map(errorText)} />
      <Advice title="Warnings" vms={vms} lines={(it) => it.warnings ?? []} />
      {vms.length > 0 && (own?.isPlan ? <Choices vms={vms} /> : <><Section title="VMs"><VmTable vms={vms} /></Section><Differences vms={vms} /></>)}
    </div>
  );
}

export function ImportPage({ id }: { id: number }) {
  const task = one("task", id);
  if (task?.is_import) return <Report key={id} task={task} />;
  // The watch stream announces a new task a moment after its request has returned.
  return draft.value?.task === id ? <p class="dim">Loading…</p> : <NotFound what="import" name={String(id)} list="/tasks" />;
}
