package migrate_test

import (
	"crypto/sha256"
	"encoding/hex"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store/schema"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/migrate"
)

// Existing databases would never get a change to a released migration. Add a new file instead, and list its hash here when
// it is released.
func TestMigrationsAreNeverEdited(t *testing.T) {
	t.Parallel()
	want := map[string]string{
		"001_init.sql":                "e9f4360c8f2885176900f7f231f2678e6f433ecc2942a08e256d705f10839e2a",
		"002_tried_since.sql":         "581ea9565a041181de1584cf0ae95db2e4ad4f3ad4c1492b9a303393cbdedc21",
		"003_provider_doubts.sql":     "826208602483ed59372cece0b09efa86792003ec7a337084dcab9aa80f603056",
		"004_keys_and_collation.sql":  "37dd2a6905c6af29f56525127be4cef133a1a3ba9a7465ee2a12ef8a6a6b5cbb",
		"005_tenants.sql":             "35de8a6dd675b5c910913e681a7cc0309992d1ceb9a7f352451940750f556841",
		"006_schedule.sql":            "280ff722ef6efd450c2425fb46a8b0cd1cf8c3109d5b252248ec436af6c8b8ad",
		"007_workers.sql":             "88b14bce43f976de6481c078ca4f841ba86d0093f4aade1e72b75fc78931f5a9",
		"008_api_keys.sql":            "33c3a1f7c0464904a475b10daf21d19374a10d7aeeeb17331a8bef15d3696a3f",
		"009_redrives.sql":            "fa4c2eb1115d88b02cd1fa9dcfe780792216c7ed8dbcd4c26580be064c8825b5",
		"010_console.sql":             "9bcd59f035d783134d77fd6de3f3bfac3fc3e8afb98583b93e1c1493a69540f7",
		"011_vacuum.sql":              "cdc7adde4a5fe067bb85c6daa2d1f4ddfc5890b779f99bbac85449a37cf528dd",
		"012_isolation.sql":           "7b5178866d89d86a2c34f1f70fb8fb6e6400eaf568ec4432efa26cbf4b407eba",
		"013_deferrals.sql":           "b48d7e6a1e9bcef11204c4652b787dc378c787ce57f4f387f2aa3150e2b1ed63",
		"014_providers.sql":           "53feab25698f2ee45eeb293694e0f479e4ad0eeead757b23d11cefce58a30527",
		"015_contents.sql":            "ded4a339f8370a2df801d30fd37b328006d70933088e436562e79a138c624cd3",
		"016_gate.sql":                "51dc390cc1ead580156edec48cdcbf308d46dc1f123468a901baf17fa79658a1",
		"017_activity.sql":            "6435aeb81b8bb8d78afa49bae81b0814e089906681077884cbbc6f971cc2f8a4",
		"018_signouts.sql":            "343fd6198b393e882e02dc12c3984775def05adc8b3b2eaa0f0f9537488904ad",
		"019_groups.sql":              "097c443ac88faafefdd221d5612616de77f42c5a464548327e589ea22927ebe5",
		"020_categories.sql":          "66949f6b26186f3d02fadfd2510f5dfe4ccf1904e1ade9935439aa3dab027d7d",
		"021_fallbacks.sql":           "3740455afb22f236a8425d549fe0e2f6ddeb3e72f97fb5599b6cf81462a7731e",
		"022_digests.sql":             "6405cfb3951e6575cd07776e427cc0205824dfa2e38725187ca58c58c6e65af8",
		"023_schedule_json.sql":       "54434ee4e5d2ee625022e42a4568c827b33e8f7ac26847694272f25699dd942b",
		"024_reports.sql":             "041271c4ed544036fc0c642f704b8323cd6c97e6091255226dd475fdd7dde8cd",
		"025_suppressions.sql":        "7e5666e75b7c3b3cdf7a0cb5f4268a07eb0b6044bac9f1693ad3ec04787cbfb7",
		"026_tenant_limits.sql":       "d7eb3aaef157b3d64689d4d3b2022e1ac5c0ad98d1df3078872b7e2d9ef6ab6a",
		"027_tenant_usage.sql":        "f494bf4c7e52ef576b4adcea4aea79bdbda754db71321f7fee8285ca576ead12",
		"028_event_routing.sql":       "24574ab2cd4bd5e3df52a5395d926afe4d68293988dc179a98201b2314501532",
		"029_tenant_endpoints.sql":    "3b4b08126d207bc49e53a334c893a44059cd9c2581d7c6b3802770753c37513c",
		"030_lifecycle.sql":           "841c7ce5f22228d42fec6d2209bbc2a01ed2bf60c6a50ac8ba1d0814eab6fd8c",
		"031_requests.sql":            "3c01f2910f735354df10ebc5c271d2b6764376aaf42717f216aecd0aba24c6ed",
		"032_reserves.sql":            "47473744b5e95aef1d4225bfd987694bed5f6a1dd47bc450ad82f0475c51e0ec",
		"033_addresses.sql":           "6d4f78485d0587e232389fdd85abaaeca43046fe5dfd3df471a3bb752b272cd7",
		"034_owners.sql":              "5c9a04d96aeb4a590ed03080a12963716880742b33c3c87e4be80a5f425e1320",
		"035_reasons.sql":             "59055b21a4104a88e307932903b0a9a9e9c02e21a031dbee3dfc926ac767864f",
		"036_counts.sql":              "067738ff039e1768aaf3d7e6746866941f3e5404819a455963212bbe8e4b2f10",
		"037_group_lists.sql":         "45c1f6bc1ef6a97c0046e3ab9129ce2bb1b1d2e4b4ff0d0802711b28dd2659bc",
		"038_bounce_counts.sql":       "906b89793ab3f7c944d6168d5a68cd6386b33c827822660d33356d30625e25e5",
		"039_backends.sql":            "251aefcf2fd30dfb395fb769953a95cda390d2aef1b698b4c1bfce4ba22b4bee",
		"040_audit.sql":               "d006a6a0f4b3897fa7ab0962081c8cfadcfc71e2a40595f16e368cbc9f7d2fb8",
		"041_purges.sql":              "3b88f0e341cd9a8c940eb2ff10cb6fd610d33f4c6291b9a5b8b2d1d6e34bea2f",
		"042_processes.sql":           "ec4f09eeb69ee4407683146f71ab02b5606e1e24aca59d011a37811adecf3490",
		"043_caps.sql":                "ed52fa65441b522021aa435e2bcfcea15989310bcb1bc1f3d6335f9e63af0fa7",
		"044_job_users.sql":           "b52af950b004e265a3fbe765c7949da944d0457c84617daf688d7e99ac94473d",
		"045_users.sql":               "d834a5a511ad21b84cfd525d70eb8187096541b0769810fd266b9ba0eb13b64a",
		"046_devices.sql":             "2110039d6cb9c2f98713df86cad5ddcf743d1e93a7e49e5db7e4657f2048ace0",
		"047_opt_outs.sql":            "3e6a1339c43115203b5dd0a7ac9ebe18ff3dd69f70526c80a1f5d267c78d46c6",
		"048_inbox.sql":               "ee37e8895eb2fc8ec7880b78450ffb20eb0a552faea7406e9a54b0da22d77f65",
		"049_declarations.sql":        "a4fe36eca5c6ffbb8afc7c3420c690f6180778c7511738ac2096e7f8d6f009b2",
		"050_user_items.sql":          "e12eea56455da037b70b9649505c654743be746e62bb86425925aa4d6c19e8b7",
		"051_profiles.sql":            "3493079eaf5f5fb70e695b5ae46d9f9926bcc2f8f2fa8eb2d19834e1fd6bab7b",
		"052_renderings.sql":          "c700aa5b3da47af9938c2913bab2ccf0ea9537f5dcb3b0a8eae0e322a046e084",
		"053_policy_expiry.sql":       "2debbd34a68c6ab4541fa10691c51030b6c4e1d06f3c6a2cd237fb7a60295deb",
		"054_budgets.sql":             "c12f1aab314292cab9a9b93084e31763519ddc7f8c87ea0708dbe21c3f1b790d",
		"055_notice_locks.sql":        "cda330587a07de69499b7b38f2614a3ded7641979017865b5dac3ef2ffcc9112",
		"056_item_times.sql":          "53044a69686e420e986501836f226720a819dc70cb5c54be266475fa28e2d1b5",
		"057_category_opt_outs.sql":   "6ae34cfd1e33cbb7d12bdd08777849c5166934bcb464fbfd2745632a3403c88b",
		"058_timings.sql":             "abbe22d466235a7de9dcf0d0a27af29dc43d8aae3179ca7107caf48fde58c14d",
		"059_outbox.sql":              "566eed8512135362370ac557a456bd197ea9b018b43ea0e5157bc2e0b691ac97",
		"060_publish.sql":             "107ca859ca6822d29fd8d9037ee40a13ac38bc863e0877fe2af5e5b6c793cbd7",
		"061_notice_upkeep.sql":       "6dcfd64ef600e25e9154bdd24cf46796c6323b68c66d4f8f755e8c1a85bc86c4",
		"062_header_values.sql":       "a6cd72729349ff5e0c5767a54d532c400d952368c8c1ffdd013f3df0c5f0d513",
		"063_failing_topics.sql":      "94d976b992062a7c733cd39b7e908c59c94c3910410f9333b5bdd302be8b8bee",
		"064_account_counts.sql":      "d4a1d9846eec5b93d82c136d1bb6fdb3b4531aab41575b5dad8621c9c2831dcc",
		"065_moves.sql":               "187b8f00fd25ebbf310e918a171e734cec7afe81fa64691e4b24a237c0514b08",
		"066_requests.sql":            "1987ff4b21b0a1ff49bef879e7a0257b224e57cff79f6c124885383a939e0ae6",
		"067_long_numbers.sql":        "da195a3e1b094715dd2bacedaa5f25cff4d2df24ed83798e5a6a6631833f60dd",
		"068_arrivals.sql":            "ed70ea13c443404313cc0a6c5e8b7ec8f43d4fae909e055f9ba2a9d8cf1c2353",
		"069_moved_contents.sql":      "6549654d178a9b432f872c666efba9e7e658318388b0e26a70ff17a8b580bb16",
		"070_webhooks.sql":            "289e7b5e9b565f8562f8fd81a5b9f511caba75f5b5230aa60a82fb7162c85eeb",
		"071_notice_requests.sql":     "ac679651e697b8afb582951056b4b8b0b54f96d95a0a9e24955ad2fe728472c3",
		"072_origins.sql":             "bb4cb2471deffb86f891e2123c0851ff9ca232ac73e19ff70f00adf073c62a7b",
		"073_quoted_addresses.sql":    "b5bb9179ae0b8437878557e8411bca0ff936845290cc7932cc05988940f95eea",
		"074_category_priority.sql":   "ee8ace87594c0c004611f9b3d081f69cddbf56e6728b355f6328236df470bece",
		"075_refusals.sql":            "90a89ece24253ef7293309c734e818b2ca0ee2b3547ce02f5747a1006d97ec86",
		"076_audit_details.sql":       "2ce34ee6b879da1e595c35368c73b60889369b9d18c53ff76a17fa9ea1d29965",
		"077_sign_ups.sql":            "823d1ec4d7dd2b759e7c1fb5853d80f65a4c87514bebf67202972cd85bed5704",
		"078_trigger_input.sql":       "45d4a5c79c70c0ebd743ba026bf8672c47ff0d439504300640b8986fde0a7d98",
		"079_drop_guards.sql":         "4d17087ad4a2bb530bae058397b28edc6349591193852603c74654d5d5cfd096",
		"080_webhooks_scope.sql":      "bd865ffe01277260b2cfec895f02b0d58172cd44db4491ed438fbe8270d22f72",
		"081_endpoint_settings.sql":   "39e689aeb28f7865883a173d3b3bb4ec4cf9ea78e77a18030a88bceff5ffdc76",
		"082_webhook_attempts.sql":    "2fecc5cc6ad3e2aef6da6a1365152d706dbdb0fc2835e5131913661fc1783a5b",
		"083_throttled_endpoints.sql": "4df4edc665e99aa2743eb935482025d7d45b5efd7e5d4269205942dee5c09529",
		"084_skipped_deliveries.sql":  "82dbf49ac8e05d61d4187b348bc99019c7cb8553fdfd9a6abd79d041bf5dc7df",
		"085_row_rules.sql":           "1b73a3475ab0e8b12de8a77efad8fb6dcbe2c78ba680e4356c4b4f3f8bab4c55",
		"086_soft_bounces.sql":        "314fb5d097c0ee6c4382b4eebe0d2c695213f21617fa1f31498f6fac236ffb7a",
		"087_own_deliveries.sql":      "d98c06eb21b6a0c27d29e36ae00fdfe4be625695f4dad0fef83bfaa92c7451be",
	}
	folder := os.DirFS("sql")
	names, err := fs.Glob(folder, "*")
	require.NoError(t, err)
	got := map[string]string{}
	for _, name := range names[:len(want)] {
		text, err := fs.ReadFile(folder, name)
		require.NoError(t, err)
		sum := sha256.Sum256(text)
		got[name] = hex.EncodeToString(sum[:])
	}
	require.Equal(t, want, got)
	require.Len(t, names, schema.Version, "schema.Version is the number of migrations")
}

func TestNewMigrationsHaveStepsAndNoDownSection(t *testing.T) {
	t.Parallel()
	names, err := filepath.Glob("sql/*.sql")
	require.NoError(t, err)

	for _, name := range names[lastWithDown:] {
		file, err := os.ReadFile(name)
		require.NoError(t, err)
		require.NotContains(t, string(file), "---- create above / drop below ----", "%s: write no down section", name)

		beforeSteps, _, _ := strings.Cut(string(file), "---- step: ")
		require.Empty(t, leadingComments.ReplaceAllString(beforeSteps, ""), "%s: an upgrade would skip SQL outside a step", name)
	}
}

func TestReleaseDefinesAFunctionOnce(t *testing.T) {
	t.Parallel()
	releases, err := os.ReadFile("../testdata/released/releases")
	require.NoError(t, err)
	fields := strings.Fields(string(releases))
	released, err := strconv.Atoi(fields[len(fields)-1])
	require.NoError(t, err)

	signatures, err := migrate.DefinedFunctions(t.Context(), released)
	require.NoError(t, err)
	for i, signature := range signatures {
		require.NotContains(t, signatures[:i], signature, "edit the unreleased migration that already defines this function")
	}
}

// Check looks for these, and Grants grants them.
func TestSchemaPackageKnowsEveryTable(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	relations := func(kind string) []string {
		rows, err := db.Pool.Query(t.Context(), `
			select c.relname from pg_class c join pg_namespace n on n.oid = c.relnamespace
			 where n.nspname = $1 and c.relkind::text = $2 and c.relname <> 'schema_version'`, db.Schema, kind)
		require.NoError(t, err)
		names, err := pgx.CollectRows(rows, pgx.RowTo[string])
		require.NoError(t, err)
		return names
	}
	require.ElementsMatch(t, schema.Tables(), relations("r"))
	require.ElementsMatch(t, schema.Views(), relations("v"))
}

// Like psql -1 -f: the whole script in one message, inside a transaction.
func TestSQLMakesASchemaThatUpAndValidateAccept(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	url := dbtest.NewDatabase(t)
	text, err := migrate.SQL("")
	require.NoError(t, err)
	require.NotContains(t, text, "{{")
	conn, err := pgx.Connect(t.Context(), url)
	require.NoError(t, err)
	defer func() { _ = conn.Close(t.Context()) }()
	_, err = conn.PgConn().Exec(t.Context(), "begin;\n"+text+"\ncommit;").ReadAll()
	require.NoError(t, err)

	pool := open(t, url)
	before := fingerprint(t, pool)
	require.NoError(t, migrate.Validate(t.Context(), pool, migrate.Options{}))
	result, err := migrate.QuickUp(t.Context(), pool, migrate.Options{})
	require.NoError(t, err)
	require.Equal(t, migrate.Result{From: schema.Version, To: schema.Version}, result)
	require.Equal(t, before, fingerprint(t, pool))

	_, err = conn.PgConn().Exec(t.Context(), "begin;\n"+text+"\ncommit;").ReadAll()
	require.Error(t, err, "a second run must not go through")
}
