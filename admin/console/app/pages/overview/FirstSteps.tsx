import type { ComponentChildren } from "preact";
import { createBucket, listBucketNames } from "../../api/s3";
import { ChangeButton, useAction } from "../../components/Action";
import { Command } from "../../components/Command";
import { DialogButton } from "../../components/Dialog";
import { Failure } from "../../components/Failure";
import { Prose } from "../../components/Text";
import { may } from "../../state/connection";
import { navigate } from "../../state/route";
import { t } from "../../text/sentences";
import { chain } from "../../text/shell";
import { chooseFiles, useDrop, type ChosenFile } from "../../upload/choose";
import { enqueue } from "../../upload/queue";
import { NewTree } from "../files/dialogs";
import { NewVolume } from "../volumes/dialogs";

const BUCKET = "first";

/** Three ways to begin with an empty cluster. */
export function FirstSteps() {
  const { error, start } = useAction();
  const store = (files: Promise<ChosenFile[]>) => start(async () => storeFirstFiles(await files));
  useDrop(store);
  return (
    <>
      <div class="steps">
        <Step name="file" command={chain(`bixi bucket create ${BUCKET}`, `bixi object cp /etc/hosts s3://${BUCKET}/`)}>
          <ChangeButton writes look="primary" label={t("first.choose")} onClick={() => store(chooseFiles())} />
          <Failure action={t("upload")} error={error} />
        </Step>
        {may("POST /v1/volumes") && (
          <Step name="volume" command="bixi volume create vm1 --size 20G">
            <DialogButton writes label={t("volumes.new")}>
              <NewVolume />
            </DialogButton>
          </Step>
        )}
        {may("POST /v1/trees") && (
          <Step name="folder" command="bixi bucket create home --kind tree">
            <DialogButton writes label={t("files.new")}>
              <NewTree />
            </DialogButton>
          </Step>
        )}
      </div>
      <small>
        <Prose of={t("help.commands")} />
      </small>
    </>
  );
}

function Step({ name, command, children }: { name: string; command: string; children: ComponentChildren }) {
  return (
    <section>
      <h2>{t(`first.${name}`)}</h2>
      <p class="soft">
        <Prose of={t(`first.${name}.about`)} />
      </p>
      <div class="row">{children}</div>
      <Command line={command} />
    </section>
  );
}

async function storeFirstFiles(files: ChosenFile[]) {
  if (!files.length) return;
  if (!(await listBucketNames()).includes(BUCKET)) await createBucket(BUCKET);
  enqueue(BUCKET, "", files);
  navigate("objects", BUCKET);
}
