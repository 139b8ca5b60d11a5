import { useRef, useState } from "preact/hooks";
import { t } from "../text/sentences";

const CONFIRMATION_MS = 2000;

/** Text to paste, with a button that copies it. */
export function Command({ line, label }: { line: string; label?: string }) {
  const code = useRef<HTMLElement>(null);
  const [isCopied, setCopied] = useState(false);

  function copy() {
    // `navigator.clipboard` exists only on HTTPS and localhost; copying the selection works everywhere.
    if (code.current) getSelection()?.selectAllChildren(code.current);
    setCopied(document.execCommand("copy"));
    setTimeout(() => setCopied(false), CONFIRMATION_MS);
  }

  return (
    <div>
      {label && <small>{label}</small>}
      <div class="command">
        <code ref={code}>
          {line
            .split(/(?<= )(--?[\w-]{1,20})/)
            .map((piece, index) => (index % 2 ? <span class="flag">{piece}</span> : piece))}
        </code>
        <button type="button" aria-live="polite" onClick={copy}>
          {isCopied ? t("copied") : t("copy")}
        </button>
      </div>
    </div>
  );
}
