// The tasks page: running and finished tasks.
import { Buttons, BulkActions } from "../actions.js";
import { span } from "../format.js";
import { Progress } from "../frame.js";
import { Age, State, Text, outcome } from "../parts.js";
import { all, nodeName } from "../store.js";
import { Table } from "../table.js";

export const Tasks = () => (
  <Table title="Tasks" rows={all("task")} id={(task) => task.id} sort="-number" empty="Nothing was to do yet." texts
    many={(tasks) => <BulkActions of="task" them={tasks} name={(task) => task.what} />}
    act={(task) => <Buttons of="task" it={task} />}
    columns={[
      { title: "Number", by: (task) => task.id, wide: true },
      { title: "What", by: (task) => task.what, show: (task) => <><Text of={task.what} />{outcome(task) && <small> – {outcome(task)}</small>}{task.error && <p class="wrong"><Text of={task.error} /></p>}</> },
      { title: "State", by: (task) => task.state, show: (task) => (task.state === "running" ? <Progress of={task} /> : <State of={task.state} />), pick: true },
      { title: "Who", by: (task) => task.who ?? "the cluster", wide: true },
      { title: "Host", by: (task) => nodeName(task.node), wide: true },
      { title: "Took", by: (task) => (task.ended_ms ?? 0) - task.began_ms, show: (task) => task.ended_ms && span(task.ended_ms - task.began_ms), right: true, wide: true },
      { title: "Begun", by: (task) => task.began_ms, show: (task) => <Age at={task.began_ms} />, right: true },
    ]} />
);
