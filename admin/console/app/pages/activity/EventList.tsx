import type { ClusterEvent } from "../../api/types";
import { Mark, Name, Prose } from "../../components/Text";
import { past } from "../../text/format";
import { t } from "../../text/sentences";

export function EventList({ events }: { events: ClusterEvent[] }) {
  if (!events.length) return <p class="empty">{t("activity.none")}</p>;
  return (
    <ul class="events">
      {events.map(({ id, at_ms, level, sentence, cause, user }) => (
        <li key={id}>
          <span class="soft">{past(at_ms)}</span>
          <span>{(level === "care" || level === "trouble") && <Mark level={level} />}</span>
          <div>
            <Prose of={sentence} />
            <small>
              {cause && <Prose of={cause} />} {user && <Name of={user} />}
            </small>
          </div>
        </li>
      ))}
    </ul>
  );
}
