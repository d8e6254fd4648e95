// The settings page: images, networks and tokens.
import { Creations, ActionMenu } from "../actions.js";
import { useAnswer } from "../answer.js";
import { callApi } from "../api.js";
import { showError, note, openDialog } from "../dialog.js";
import { bytes } from "../format.js";
import { Age, SeverityMark, State, Text } from "../parts.js";
import { param } from "../place.js";
import { all, may, nodeName } from "../store.js";
import { Table } from "../table.js";
import type { ApiToken, AlarmTarget } from "../types.js";

export function Settings() {
  const tabs = ["images", "networks", "alarms", ...(may("admin") ? ["tokens"] : [])];
  const tab = tabs.includes(param("tab")) ? param("tab") : "images";
  return (
    <>
      <nav class="tabs" aria-label="Settings">
        {tabs.map((name) => (
          <a key={name} href={`/settings?tab=${name}`} aria-current={name === tab ? "page" : undefined}>
            {{ tokens: "API tokens", alarms: "Who is told of alarms" }[name] ?? name}
          </a>
        ))}
      </nav>
      {tab === "images" ? <Images /> : tab === "networks" ? <Networks /> : tab === "alarms" ? <Targets /> : <Tokens />}
    </>
  );
}

const Images = () => (
  <Table title="Images" rows={all("image")} id={(image) => image.name} sort="image" tools={<Creations of="image" />}
    empty="There is no image yet. Machines are made from them."
    act={(image) => <ActionMenu of="image" it={image} name={image.name} />}
    columns={[
      { title: "Image", by: (image) => image.name, show: (image) => <>{image.name} {image.task && <State of="creating" />}</> },
      { title: "Size", by: (image) => image.size, show: (image) => bytes(image.size), right: true },
      { title: "Made of", by: (image) => image.source, wide: true },
      { title: "Checked", by: (image) => (image.checksum ? "yes" : "no"), wide: true },
      { title: "Made", by: (image) => image.created_ms, show: (image) => <Age at={image.created_ms} />, right: true },
    ]} />
);

const Networks = () => (
  <Table title="Networks" rows={all("network")} id={(network) => network.name} sort="network" tools={<Creations of="network" />} texts
    empty="There is no network yet. Machines without one reach others, and nobody reaches them."
    act={(network) => <ActionMenu of="network" it={network} name={network.name} />}
    columns={[
      { title: "Network", by: (network) => network.name },
      { title: "On", by: (network) => (network.uplink ? `${network.uplink}${network.vlan ? ` VLAN ${network.vlan}` : ""}` : network.bridge) },
      { title: "Machines", by: (network) => network.vms.length, right: true },
      { title: "Hosts", by: (network) => network.nodes.map(nodeName).join(", "), wide: true },
      {
        title: "Missing", by: (network) => network.missing.length,
        show: ({ missing }) => missing.map(({ node, reason }) => <p key={node}><State of="warning">{nodeName(node)}: <Text of={reason} /></State></p>),
      },
    ]} />
);

function Targets() {
  const targets = useAnswer<{ items: AlarmTarget[] }>("/alarm-targets").is?.items ?? [];
  const path = ({ name }: AlarmTarget) => `/alarm-targets/${encodeURIComponent(name)}`;
  const test = (target: AlarmTarget) => void callApi("POST", `${path(target)}/test`).then(() => note(`${target.name} was sent a test`), showError);
  return (
    <Table title="Who is told of alarms" rows={targets} id={(target) => target.name} sort="name" tools={<Creations of="target" />}
      empty="Nobody is told yet: alarms are seen by whoever looks here."
      act={(target) => (
        <span class="buttons">
          {may("operator") && <button onClick={() => test(target)}>Test</button>}
          {may("admin") && <button class="risky" onClick={() => void callApi("DELETE", path(target)).catch(showError)}>Delete</button>}
        </span>
      )}
      columns={[
        { title: "Name", by: (target) => target.name },
        { title: "By", by: (target) => target.kind },
        { title: "To", by: (target) => target.to, wide: true },
        { title: "From", by: (target) => target.least, show: (target) => <SeverityMark of={target.least} /> },
      ]} />
  );
}

function Tokens() {
  const tokens = useAnswer<{ items: ApiToken[] }>("/api-tokens");
  const remove = ({ name }: ApiToken) =>
    openDialog({
      title: `Take the token ${name} no more?`, about: "Whoever asks with it is refused from then on.", verb: "Delete", isDangerous: true,
      act: async () => void (await callApi("DELETE", `/api-tokens/${encodeURIComponent(name)}`)),
    });
  return (
    <Table title="API tokens" rows={tokens.is?.items ?? []} id={(token) => token.name} sort="token" tools={<Creations of="token" />}
      empty={tokens.wrong?.message ?? "There is none but the admin's, which each host has in its data folder."}
      act={(token) => <button class="risky" onClick={() => remove(token)}>Delete…</button>}
      columns={[
        { title: "Token", by: (token) => token.name },
        { title: "Role", by: (token) => token.role, pick: true },
        { title: "Made", by: (token) => token.created_ms, show: (token) => <Age at={token.created_ms} />, right: true, wide: true },
        { title: "Used", by: (token) => token.used_ms ?? 0, show: (token) => <Age at={token.used_ms} />, right: true },
        { title: "Ends", by: (token) => token.expires_ms ?? Infinity, show: (token) => (token.expires_ms ? new Date(token.expires_ms).toISOString().slice(0, 10) : "never"), right: true },
      ]} />
  );
}
