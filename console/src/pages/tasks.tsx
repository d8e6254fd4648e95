// The tasks page: running and finished tasks.
import { Buttons, BulkActions } from "../shared/action.js";
import { span } from "../shared/format.js";
import { Age, State, Text, outcome } from "../shared/parts.js";
import { all, hostName } from "../shared/store.js";
import { Table } from "../shared/table.js";
import { Progress } from "./frame.js";

export const Tasks = () => (
  <Table title="Tasks" rows={all("task")} id={(task) => task.id} sort="-id" empty="No tasks yet." texts
    many={(tasks) => <BulkActions of="task" them={tasks} name={(task) => task.description} />}
    act={(task) => <Buttons of="task" it={task} />}
    columns={[
      { title: "ID", by: (task) => task.id, wide: true },
      { title: "Description", by: (task) => task.description, show: (task) => <><Text of={task.description} />{outcome(task) && <small> – {outcome(task)}</small>}{task.error && !task.cancelled && <p class="wrong"><Text of={task.error} /></p>}</> },
      { title: "State", by: (task) => (task.cancelled ? "cancelled" : task.state), show: (task) => (task.state === "running" ? <Progress of={task} /> : <State of={task.cancelled ? "cancelled" : task.state} />), pick: true },
      { title: "Actor", by: (task) => task.actor ?? "the cluster", wide: true },
      { title: "Host", by: (task) => hostName(task.host), wide: true },
      { title: "Duration", by: (task) => (task.ended_ms ?? 0) - task.started_ms, show: (task) => task.ended_ms && span(task.ended_ms - task.started_ms), right: true, wide: true },
      { title: "Started", by: (task) => task.started_ms, show: (task) => <Age at={task.started_ms} />, right: true },
    ]} />
);
