// Fetches data that the watch stream does not contain, and fetches it again after a change.
import { useEffect, useState } from "preact/hooks";
import { Refused, callApi, changed } from "./api.js";

export interface Answer<T> {
  is?: T;
  wrong?: Refused;
}

/** Fetches `path`, and again whenever `again` changes. Keeps the previous response in the meantime. */
export function useAnswer<T>(path: string, again: unknown = ""): Answer<T> {
  const [answer, setAnswer] = useState<Answer<T> & { path?: string }>({});
  useEffect(() => {
    let isWanted = true;
    const told = (news: Answer<T>) => isWanted && setAnswer({ ...news, path });
    callApi<T>("GET", path).then((is) => told({ is }), (wrong) => told({ is: answer.path === path ? answer.is : undefined, wrong }));
    return () => void (isWanted = false);
  }, [path, String(again), changed.value]);
  return answer.path === path ? answer : {};
}
