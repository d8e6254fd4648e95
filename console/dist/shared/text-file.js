// Reads a person's text file as the command line does: UTF-8, or the encoding that a byte order mark names.
import { Refused } from "./api.js";
/** More than a host accepts in any encoding, so the host explains the limit, and the browser never reads a huge file. */
const MAX_READ_BYTES = 384 << 10;
/** Returns the text of the file in the form's field `field`. It is empty if the person has chosen no file. */
export async function readText(file, field) {
    // Unlike `Blob.text`, a FileReader honours the mark of UTF-16.
    const reader = new FileReader();
    await new Promise((resolve) => {
        reader.onloadend = resolve;
        reader.readAsText(file.slice(0, MAX_READ_BYTES));
    });
    if (reader.error)
        throw new Refused(0, `${file.name} cannot be read`, "choose it again", field);
    // The reader replaces invalid bytes with U+FFFD.
    const text = reader.result;
    if (/[\0\ufffd]/.test(text)) {
        const hint = "save it as UTF-8; convert a binary certificate or key to PEM with openssl";
        throw new Refused(0, `${file.name} is not valid text in UTF-8, or in UTF-16 with a byte order mark`, hint, field);
    }
    return text;
}
