import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
// The events page: the merged event logs of all hosts, with live updates.
import { useEffect, useState } from "preact/hooks";
import { Refused, callApi } from "../shared/api.js";
import { time } from "../shared/format.js";
import { State, Text } from "../shared/parts.js";
import { param } from "../shared/place.js";
import { hostName } from "../shared/store.js";
import { Table } from "../shared/table.js";
/** Maximum number of events shown. The newest are kept. */
const MAX_EVENTS = 400;
const RECONNECT_MS = 3000;
export function Events() {
    const [events, setEvents] = useState();
    const [silent, setSilent] = useState([]);
    const about = param("about");
    useEffect(() => {
        const filter = about && `&about=${encodeURIComponent(about)}`;
        let stream;
        let timer = 0;
        const follow = async () => {
            try {
                const told = await callApi("GET", `/events?last=${MAX_EVENTS}${filter}`);
                setEvents(told.items.slice(-MAX_EVENTS));
                setSilent(told.unreachable_hosts);
                stream = new EventSource(`/v1/events/follow?after=${told.next}${filter}`);
                stream.onmessage = ({ data }) => setEvents((known = []) => [...known.slice(1 - MAX_EVENTS), JSON.parse(data)]);
                stream.onerror = again;
            }
            catch (error) {
                if (error.status !== 401)
                    again();
            }
        };
        const again = () => {
            stream?.close();
            timer = setTimeout(follow, RECONNECT_MS);
        };
        void follow();
        return () => {
            stream?.close();
            clearTimeout(timer);
        };
    }, [about]);
    return (_jsx(Table, { title: about ? `Events of ${about}` : "Events", rows: events ?? [], id: (event) => `${event.host}.${event.seq}`, sort: "-time", texts: true, empty: events ? "No events yet." : "Loading…", tools: silent.length > 0 && _jsxs(State, { of: "warning", children: [silent.map((host) => hostName(host)).join(", "), " did not answer"] }), columns: [
            { title: "Time", by: (event) => event.time_ms, show: (event) => _jsx("time", { children: time(event.time_ms) }) },
            { title: "Level", by: (event) => event.level, show: (event) => _jsx(State, { of: event.level }), pick: true },
            { title: "Message", by: (event) => `${event.message} ${event.reason ?? ""} ${event.kind}`, show: (event) => _jsxs(_Fragment, { children: [_jsx(Text, { of: event.message }), event.reason && _jsxs("small", { children: [" \u2013 ", _jsx(Text, { of: event.reason })] })] }) },
            { title: "Actor", by: (event) => event.actor, wide: true },
            { title: "Host", by: (event) => hostName(event.host), wide: true },
        ] }));
}
