import { Choice } from "../components/Fields";
import { language, theme } from "../state/preferences";
import { t } from "../text/sentences";

export function Preferences() {
  return (
    <div class="preferences">
      <Choice
        label={t("language")}
        model={language}
        options={[
          ["en", "English"],
          ["zh", "中文"],
        ]}
      />
      <Choice
        label={t("theme")}
        model={theme}
        options={["system", "light", "dark"].map((name) => [name, t(`theme.${name}`)])}
      />
    </div>
  );
}
