// Loads the sentences and the session, then draws the console.

import { render } from "preact";
import { receiveOidcAnswer } from "./api/providers";
import { resumeSession } from "./api/session";
import { App } from "./frame/App";
import { listenForShortcuts } from "./frame/shortcuts";
import { loadSentences } from "./text/sentences";

const isSigningIn = receiveOidcAnswer();
// With an await at the top level, the bundler would write a third script.
void Promise.all([loadSentences(), isSigningIn || resumeSession()]).then(() => {
  listenForShortcuts();
  render(<App />, document.body);
});
