// Shows what is in an object.
//
// Invariant: stored bytes reach the page only as pixels on a canvas or as plain text. HTML and SVG show their source.

import { useLayoutEffect, useRef } from "preact/hooks";
import { s3, type ObjectName } from "../../api/s3";
import { Loaded } from "../../components/Failure";
import { useQuery } from "../../state/query";
import { t } from "../../text/sentences";

const TEXT_BYTES_MAX = 64 * 1024;
const PICTURE_BYTES_MAX = 32 * 2 ** 20;
const PICTURE = /[./](png|jpe?g|gif|webp|avif|bmp)$/i;

export function Preview({ object, headers }: { object: ObjectName; headers: Headers }) {
  const size = Number(headers.get("content-length"));
  const isPicture = [object.key, headers.get("x-bixi-content-type") ?? ""].some((name) => PICTURE.test(name));
  // The page reads everything again after each change; the same bytes need not come twice.
  const content = useRef<ImageBitmap | string | null>(null);
  const query = useQuery(object, async () => {
    if (!size || (isPicture && size > PICTURE_BYTES_MAX)) return null;
    return (content.current ??= await (isPicture ? readPicture(object) : readText(object)));
  });
  return (
    <Loaded query={query}>
      {(shown) => {
        if (!shown) return <p class="empty">{t("object.no_preview")}</p>;
        if (typeof shown !== "string") return <Picture bitmap={shown} />;
        return (
          <>
            <pre class="panel preview" tabIndex={0} role="group" aria-label={t("object.preview")}>
              <code translate={false}>{shown}</code>
            </pre>
            {size > TEXT_BYTES_MAX && <small>{t("object.beginning", { bytes: TEXT_BYTES_MAX })}</small>}
          </>
        );
      }}
    </Loaded>
  );
}

function Picture({ bitmap }: { bitmap: ImageBitmap }) {
  const canvas = useRef<HTMLCanvasElement>(null);
  useLayoutEffect(() => canvas.current?.getContext("2d")?.drawImage(bitmap, 0, 0), [bitmap]);
  const { width, height } = bitmap;
  return (
    <canvas ref={canvas} class="preview" width={width} height={height} role="img" aria-label={t("object.preview")} />
  );
}

async function readPicture(object: ObjectName): Promise<ImageBitmap | null> {
  // With a signal of its own, a large picture on a slow line does not count as a silent server.
  const { body } = await s3("GET", object, { signal: new AbortController().signal });
  return createImageBitmap(new Blob([body])).catch(() => null);
}

/** The beginning of the object, if that is UTF-8 without control characters. */
async function readText(object: ObjectName): Promise<string | null> {
  const { body } = await s3("GET", object, { headers: { range: `bytes=0-${TEXT_BYTES_MAX - 1}` } });
  const text = new TextDecoder().decode(body, { stream: true });
  return /[\0\ufffd]/.test(text) ? null : text;
}
