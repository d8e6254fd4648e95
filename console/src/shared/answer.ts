// Fetches data that the watch stream does not contain, and fetches it again after a change.
import { useEffect, useState } from "preact/hooks";
import { Refused, allPages, callApi, changed } from "./api.js";

export interface Answer<T> {
  is?: T;
  wrong?: Refused;
}

/** Calls `load`, and again whenever `again` changes. Keeps the previous result for the same `key` in the meantime. */
export function useFetched<T>(key: string | undefined, load: (key: string) => Promise<T>, again: unknown): Answer<T> {
  const [answer, setAnswer] = useState<Answer<T> & { key?: string }>({});
  useEffect(() => {
    if (key === undefined) return;
    let isWanted = true;
    const told = (news: Answer<T>) => isWanted && setAnswer({ ...news, key });
    load(key).then((is) => told({ is }), (wrong) => told({ is: answer.key === key ? answer.is : undefined, wrong }));
    return () => void (isWanted = false);
  }, [key, String(again), changed.value]);
  return answer.key === key ? answer : {};
}

/** Fetches `path`, and again whenever `again` changes. Fetches nothing without a path. */
export const useAnswer = <T>(path: string | undefined, again: unknown = "") => useFetched(path, (path) => callApi<T>("GET", path), again);

/** Fetches all pages of a list, and again whenever `again` changes. */
export const useList = <T>(path: string | undefined, again: unknown = "") => useFetched(path, allPages<T>, again);
