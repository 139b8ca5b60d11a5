// Loads the sentences and the session, then draws the console.

import { render } from "preact";
import { resumeSession } from "./api/session";
import { App } from "./frame/App";
import { listenForShortcuts } from "./frame/shortcuts";
import { loadSentences } from "./text/sentences";

await Promise.all([loadSentences(), resumeSession()]);
listenForShortcuts();
render(<App />, document.body);
