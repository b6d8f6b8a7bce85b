package auth

import "strings"

// methods has the roles that may call each method. An admin, a gateway and a node may call what a mount may, and a master
// everything. A chunk server may see the state of the cluster, because root of its machine has no other certificate.
var methods = map[string][]Role{
	"/dfs.auth.v1.Auth/Describe":    {Stranger, Mount, Chunk, Viewer, Admin, CSI},
	"/dfs.auth.v1.Auth/Join":        {Stranger, Mount, Chunk, Viewer, Admin, CSI},
	"/dfs.auth.v1.Auth/Renew":       {Mount, Chunk, Viewer, Admin, CSI},
	"/dfs.auth.v1.Auth/Authority":   {Stranger}, // for masters, also while they have no certificate yet
	"/dfs.auth.v1.Auth/Hold":        {Stranger}, // likewise
	"/dfs.auth.v1.Auth/Enable":      {Admin},
	"/dfs.auth.v1.Auth/NewToken":    {Admin},
	"/dfs.auth.v1.Auth/PrepareArea": {Admin},
	"/dfs.auth.v1.Auth/List":        {Viewer, Admin},
	"/dfs.auth.v1.Auth/Revoke":      {Admin},
	"/dfs.auth.v1.Auth/Readmit":     {Admin},
	"/dfs.auth.v1.Auth/Remember":    {Chunk},
	"/dfs.auth.v1.Auth/SetSecurity": {Admin},
	"/dfs.auth.v1.Auth/Log":         {Viewer, Admin},

	"/dfs.meta.v1.Meta/OpenSession":     {Mount, Admin},
	"/dfs.meta.v1.Meta/Heartbeat":       {Mount, Admin},
	"/dfs.meta.v1.Meta/CloseSession":    {Mount, Admin},
	"/dfs.meta.v1.Meta/Mutate":          {Mount, Admin},
	"/dfs.meta.v1.Meta/Recalls":         {Mount, Admin},
	"/dfs.meta.v1.Meta/Return":          {Mount, Admin},
	"/dfs.meta.v1.Meta/Acquire":         {Mount, Admin},
	"/dfs.meta.v1.Meta/Lookup":          {Mount, Admin},
	"/dfs.meta.v1.Meta/GetAttr":         {Mount, Admin},
	"/dfs.meta.v1.Meta/Open":            {Mount, Admin},
	"/dfs.meta.v1.Meta/Extents":         {Mount, Admin},
	"/dfs.meta.v1.Meta/Near":            {Mount, Admin},
	"/dfs.meta.v1.Meta/ReadDir":         {Mount, Admin},
	"/dfs.meta.v1.Meta/Readlink":        {Mount, Admin},
	"/dfs.meta.v1.Meta/GetXattr":        {Mount, Admin},
	"/dfs.meta.v1.Meta/ListXattr":       {Mount, Admin},
	"/dfs.meta.v1.Meta/StatFS":          {Mount, Admin},
	"/dfs.meta.v1.Meta/WaitLock":        {Mount, Admin},
	"/dfs.meta.v1.Meta/ClosingLock":     {Mount, Admin},
	"/dfs.meta.v1.Meta/GetLock":         {Mount, Admin},
	"/dfs.meta.v1.Meta/Ask":             {Mount, Admin},
	"/dfs.meta.v1.Meta/Grant":           {Mount, Admin},
	"/dfs.meta.v1.Meta/MakeRoom":        {Mount, Admin},
	"/dfs.meta.v1.Meta/ChangeSnapshots": {Mount, Admin},
	"/dfs.meta.v1.Meta/ReportActivity":  {Mount, Admin},

	"/dfs.meta.v1.Feed/ReadFeed": {Mount, S3, Admin},

	"/dfs.meta.v1.Objects/FindObject":      {S3, Admin},
	"/dfs.meta.v1.Objects/HoldObject":      {S3, Admin},
	"/dfs.meta.v1.Objects/ListKeys":        {S3, Admin},
	"/dfs.meta.v1.Objects/ChangeObjects":   {S3, Admin},
	"/dfs.meta.v1.Objects/Transition":      {S3, Admin},
	"/dfs.meta.v1.Objects/Registered":      {S3, Admin},
	"/dfs.meta.v1.Objects/PutBucket":       {S3, Admin},
	"/dfs.meta.v1.Objects/Buckets":         {S3, Viewer, Admin},
	"/dfs.meta.v1.Objects/SetVersioning":   {S3, Admin},
	"/dfs.meta.v1.Objects/SetKeyPolicy":    {Admin},
	"/dfs.meta.v1.Objects/SetKeyTrust":     {Admin},
	"/dfs.meta.v1.Objects/AddAccessKey":    {Admin},
	"/dfs.meta.v1.Objects/RemoveAccessKey": {Admin},
	"/dfs.meta.v1.Objects/AccessKeys":      {Viewer, Admin},

	"/dfs.meta.v1.Objects/ExportAccessKeys": {Admin},
	"/dfs.mirror.v1.Mirrors/LeftBehind":     {Admin},

	"/dfs.meta.v1.Webhooks/AddWebhook":      {Admin},
	"/dfs.meta.v1.Webhooks/RemoveWebhook":   {Admin},
	"/dfs.meta.v1.Webhooks/ListWebhooks":    {Viewer, Admin},
	"/dfs.meta.v1.Webhooks/OfferedWebhooks": {S3, Admin},
	"/dfs.meta.v1.Webhooks/ReportDelivery":  {S3, Admin},

	"/dfs.volume.v1.Volumes/CreateVolume":   {CSI},
	"/dfs.volume.v1.Volumes/DeleteVolume":   {CSI, Admin},
	"/dfs.volume.v1.Volumes/ExpandVolume":   {CSI},
	"/dfs.volume.v1.Volumes/GetVolume":      {CSI, Viewer, Admin},
	"/dfs.volume.v1.Volumes/ListVolumes":    {CSI, Viewer, Admin},
	"/dfs.volume.v1.Volumes/Capacity":       {CSI},
	"/dfs.volume.v1.Volumes/CreateSnapshot": {CSI},
	"/dfs.volume.v1.Volumes/DeleteSnapshot": {CSI, Admin},
	"/dfs.volume.v1.Volumes/ListSnapshots":  {CSI, Viewer, Admin},
	"/dfs.volume.v1.Volumes/SignNode":       {CSI},
	"/dfs.volume.v1.Volumes/KeepNodes":      {CSI},
	"/dfs.volume.v1.Volumes/Own":            {CSI, Admin},
	"/dfs.volume.v1.Volumes/Admit":          {CSI},
	"/dfs.volume.v1.Volumes/Withdraw":       {CSI},
	"/dfs.volume.v1.Volumes/Admissions":     {CSI, Viewer, Admin},

	"/dfs.admin.v1.Classes/RenameClass":     {Admin},
	"/dfs.admin.v1.Classes/SetAging":        {Admin},
	"/dfs.admin.v1.Classes/OtherPolicies":   {Viewer, Admin},
	"/dfs.admin.v1.Classes/AgingRules":      {Viewer, Admin},
	"/dfs.admin.v1.Classes/SetStorageClass": {Admin},
	"/dfs.admin.v1.Classes/StorageClasses":  {Viewer, Admin},

	"/dfs.admin.v1.Rates/SetRate":   {Admin},
	"/dfs.admin.v1.Rates/ListRates": {Viewer, Admin},

	"/dfs.mirror.v1.Mirrors/Delta":   {Mirror, Admin},
	"/dfs.mirror.v1.Mirrors/Hold":    {Mirror, Admin},
	"/dfs.mirror.v1.Mirrors/List":    {Viewer, Admin},
	"/dfs.mirror.v1.Mirrors/Add":     {Admin},
	"/dfs.mirror.v1.Mirrors/Control": {Admin},
	"/dfs.mirror.v1.Mirrors/Grants":  {Admin},
	"/dfs.mirror.v1.Mirrors/Inherit": {Admin},
	"/dfs.mirror.v1.Mirrors/Expired": {Admin},
	"/dfs.mirror.v1.Mirrors/Claim":   {Admin},
	"/dfs.mirror.v1.Mirrors/Report":  {Admin},

	"/dfs.meta.v1.Cluster/Hello":        {Mount, Chunk, Viewer, Admin, CSI},
	"/dfs.meta.v1.Cluster/WatchMap":     {Mount, Chunk, Viewer, Admin},
	"/dfs.meta.v1.Cluster/ReportServer": {Mount, Chunk, Admin},
	"/dfs.meta.v1.Cluster/Join":         {Chunk},
	"/dfs.meta.v1.Cluster/ReportChunks": {Chunk},
	"/dfs.meta.v1.Cluster/Expect":       {Chunk},
	"/dfs.meta.v1.Cluster/Repairs":      {Chunk},
	"/dfs.meta.v1.Cluster/MayUse":       {Chunk},
	"/dfs.meta.v1.Cluster/JoinMaster":   {},
	"/dfs.meta.v1.Cluster/Leave":        {},
	"/dfs.meta.v1.Daemon/Confirm":       {Chunk},
	"/dfs.meta.v1.Errand/AwaitRows":     {},
	"/dfs.meta.v1.Errand/DueRows":       {},
	"/dfs.meta.v1.Errand/MoveBytes":     {},
	"/dfs.meta.v1.Errand/CopyRows":      {},
	"/dfs.meta.v1.Errand/CheckRows":     {},
	"/dfs.meta.v1.Errand/CountRows":     {},
	"/dfs.meta.v1.Errand/TreeRows":      {},
	"/dfs.meta.v1.Errand/SearchRows":    {},
	"/dfs.meta.v1.Raft/Messages":        {},
	"/dfs.meta.v1.Raft/Snapshot":        {},
	"/dfs.meta.v1.Integrity/Condition":  {},
	"/dfs.meta.v1.Integrity/HashRows":   {},
	"/dfs.meta.v1.Integrity/Refill":     {},

	"/dfs.meta.v1.Path/Echo":           {Mount, Chunk, Viewer, Admin},
	"/dfs.meta.v1.Fitness/ReportPeers": {Mount, Chunk, Admin},
	"/dfs.meta.v1.Fitness/Condition":   {Chunk, Viewer, Admin},
	"/dfs.meta.v1.Fitness/Relay":       {Mount, Admin},

	"/dfs.chunk.v1.Chunk/Append":    {Mount, Chunk, Admin},
	"/dfs.chunk.v1.Chunk/Read":      {Mount, Chunk, Admin},
	"/dfs.chunk.v1.Chunk/Seal":      {Mount, Admin},
	"/dfs.chunk.v1.Chunk/Ping":      {Mount, Chunk, Viewer, Admin},
	"/dfs.chunk.v1.Chunk/Fetch":     {Chunk},
	"/dfs.chunk.v1.Chunk/Intents":   {},
	"/dfs.chunk.v1.Chunk/Stat":      {Viewer, Admin},
	"/dfs.chunk.v1.Chunk/List":      {Viewer, Admin},
	"/dfs.chunk.v1.Chunk/Disks":     {},
	"/dfs.chunk.v1.Chunk/Verify":    {},
	"/dfs.chunk.v1.Chunk/Leave":     {},
	"/dfs.chunk.v1.Chunk/Forget":    {},
	"/dfs.chunk.v1.Chunk/PutBackup": {},
	"/dfs.chunk.v1.Chunk/PutPieces": {},
	"/dfs.chunk.v1.Chunk/Backups":   {Admin},
	"/dfs.chunk.v1.Chunk/GetBackup": {Admin},

	"/dfs.chunk.v1.Chunk/ExpireBackups": {},

	"/dfs.admin.v1.Admin/Status":         {Chunk, Viewer, Admin},
	"/dfs.admin.v1.Admin/Where":          {Viewer, Admin},
	"/dfs.admin.v1.Admin/Locks":          {Viewer, Admin},
	"/dfs.admin.v1.Admin/Config":         {Chunk, Viewer, Admin},
	"/dfs.admin.v1.Admin/Jobs":           {Chunk, Viewer, Admin},
	"/dfs.admin.v1.Admin/AddMaster":      {Admin},
	"/dfs.admin.v1.Admin/RemoveMaster":   {Admin},
	"/dfs.admin.v1.Admin/SetServer":      {Admin},
	"/dfs.admin.v1.Admin/TransferLeader": {Admin},
	"/dfs.admin.v1.Admin/SetConfig":      {Admin},
	"/dfs.admin.v1.Admin/Backup":         {Admin},
	"/dfs.admin.v1.Admin/StartJob":       {Admin},
	"/dfs.admin.v1.Admin/ControlJob":     {Admin},
	"/dfs.admin.v1.Admin/StartTreeJob":   {Admin},
	"/dfs.admin.v1.Admin/Usage":          {Admin},
	"/dfs.admin.v1.Admin/Drill":          {Admin},
	"/dfs.admin.v1.Admin/Check":          {Admin},
	"/dfs.admin.v1.Admin/Snapshots":      {Viewer, Admin},
	"/dfs.admin.v1.Admin/Quotas":         {Viewer, Admin},

	"/dfs.admin.v1.Admin/CreateFolderSnapshot": {Admin},
	"/dfs.admin.v1.Admin/FolderSchedule":       {Admin},
	"/dfs.admin.v1.Admin/FolderSchedules":      {Viewer, Admin},

	"/dfs.admin.v1.Admin/CreateSnapshot": {Admin},
	"/dfs.admin.v1.Admin/RemoveSnapshot": {Admin},
	"/dfs.admin.v1.Admin/Diff":           {Admin},
	"/dfs.admin.v1.Admin/Restore":        {Admin},
	"/dfs.admin.v1.Admin/Purge":          {Admin},
	"/dfs.admin.v1.Admin/FreeSpace":      {Admin},
	"/dfs.admin.v1.Admin/FreeHistory":    {Admin},
	"/dfs.admin.v1.Admin/History":        {Viewer, Admin},
	"/dfs.admin.v1.Admin/LimitHistory":   {Admin},
	"/dfs.admin.v1.Admin/HoldSnapshot":   {Admin},
	"/dfs.admin.v1.Admin/SetTrash":       {Admin},
	"/dfs.admin.v1.Admin/SetQuota":       {Admin},
	"/dfs.admin.v1.Admin/RestartTurn":    {Chunk, Admin},
	"/dfs.admin.v1.Admin/Disks":          {Chunk, Viewer, Admin},
	"/dfs.admin.v1.Admin/PageLink":       {Chunk, Viewer, Admin},
	"/dfs.admin.v1.Admin/Evict":          {Admin},
	"/dfs.admin.v1.Admin/Mute":           {Admin},
	"/dfs.admin.v1.Admin/Watch":          {Admin},
}

// MayCall reports whether a program with this role may call a method. A method without a row is for masters.
func (r Role) MayCall(method string) bool {
	if r == Master {
		return true
	}
	for _, allowed := range methods[method] {
		if r == allowed || r.IsClient() && allowed == Mount {
			return true
		}
	}
	return false
}

// Lasting reports whether a method gives rights that last. While a cluster is open, its other methods are too.
func Lasting(method string) bool { return strings.HasPrefix(method, "/dfs.auth.v1.Auth/") }

// ShortMethod returns the name of a method for messages: Admin.SetServer.
func ShortMethod(method string) string {
	method = method[strings.LastIndexByte(method[:max(strings.LastIndexByte(method, '/'), 0)], '.')+1:]
	return strings.ReplaceAll(strings.TrimPrefix(method, "/"), "/", ".")
}

// Methods lists the methods that the table has.
func Methods() map[string]bool {
	all := make(map[string]bool, len(methods))
	for name := range methods {
		all[name] = true
	}
	return all
}
