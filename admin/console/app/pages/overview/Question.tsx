import type { ComponentChildren } from "preact";
import type { Answer } from "../../api/types";
import { Placeholder } from "../../components/Failure";
import { Mark, Prose, Verdict } from "../../components/Text";
import { say } from "../../text/sentences";

interface QuestionProps {
  text: string;
  answer?: Answer;
  figure?: ComponentChildren;
  children?: ComponentChildren;
}

/** A question with the answer of the server, and a figure beside it. */
export function Question({ text, answer, figure, children }: QuestionProps) {
  return (
    <section class="answer" aria-label={text}>
      <div class="words">
        <h2 class="question">
          <Mark level={answer?.level ?? "unknown"} />
          {text}
        </h2>
        {answer ? <Verdict level={answer.level} text={say(answer.sentence)} /> : <Placeholder />}
        {answer?.details.map((detail) => (
          <p>
            <Prose of={detail} />
          </p>
        ))}
        {children}
      </div>
      {figure}
    </section>
  );
}
