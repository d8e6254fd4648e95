// Fetches data that the watch stream does not contain, and fetches it again after a change.
import { useEffect, useState } from "preact/hooks";
import { Refused, allPages, callApi, changed } from "./api.js";
/** Calls `load`, and again whenever `again` changes. Keeps the previous result for the same `key` in the meantime. */
export function useFetched(key, load, again) {
    const [answer, setAnswer] = useState({});
    useEffect(() => {
        if (key === undefined)
            return;
        let isWanted = true;
        const told = (news) => isWanted && setAnswer({ ...news, key });
        load(key).then((is) => told({ is }), (wrong) => told({ is: answer.key === key ? answer.is : undefined, wrong }));
        return () => void (isWanted = false);
    }, [key, String(again), changed.value]);
    return answer.key === key ? answer : {};
}
/** Fetches `path`, and again whenever `again` changes. Fetches nothing without a path. */
export const useAnswer = (path, again = "") => useFetched(path, (path) => callApi("GET", path), again);
/** Fetches all pages of a list, and again whenever `again` changes. */
export const useList = (path, again = "") => useFetched(path, allPages, again);
