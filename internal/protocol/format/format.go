// Package format lists the format levels of the metadata, and the features that each has brought. It is internal because the
// highest level rises with releases, and a constant of the public packages must keep its value.
package format

// Level is the highest format level. A new cluster has it.
const Level = 14

// Each feature has a constant with the level from which it may be used, and code compares a level only with these. A value never
// changes, because old logs are replayed. A new feature gets its own line, at a level that is not released yet.
const (
	Initial = 1 // the commands and rows of the first version

	StoredLevel     = 2 // SetLevel records the level in the row of the cluster
	Settings        = 2 // SetConfig stores settings
	MovedExtents    = 2 // a commit can move the bytes of a file to other chunks
	PolicyKeepTimes = 2 // SetPolicy can leave the times of an inode as they are
	ServerOverrides = 2 // the row of a server has what an admin has decided: drain, weight and maintenance

	ConversionJobs = 3 // PutJob stores a conversion

	ReplayFromFew  = 4 // a replay needs only as many fragments as a read, if all servers have answered
	ReportedWeight = 4 // the row of a server keeps the weight that it reported, beside the one that the masters gave it

	VoidedLeases = 5 // the row of a session says that its leases from earlier terms are revoked
	CheckedHomes = 5 // a new home of a placement group is refused if the group has got chunks meanwhile

	Entries         = 6 // PutEntries stores rows that only the leader reads, such as certificates and tokens
	Subvolumes      = 6 // a folder can become a subvolume
	LimitedSessions = 6 // a session can be limited to a subvolume

	Snapshots      = 7 // snapshots of the whole file system can be taken, restored from and removed
	Trash          = 7 // removed files can go to the trash, and return from it
	Quotas         = 7 // folders, users and groups can have quotas
	Purges         = 7 // a file can be removed from all snapshots and the trash
	HiddenSources  = 7 // the source of a removal, rename or copy can lie in a snapshot or the trash
	LoggedRefusals = 7 // the log has the leader's refusal of a command, so that a retry gets the same answer

	DataVersions   = 8 // the row of a file has Attr.Written; below, that is Attr.Change
	JoinedMoves    = 8 // a move joins rows that snapshots have
	ShortRecovery  = 8 // Recover copies only as many extents as a step has
	ShedOnTruncate = 8 // a truncation to a small size gives the extents to an orphan, as one to 0 does

	SubvolumeHistory  = 9 // a subvolume can have its own snapshots and schedule
	HistoryBytes      = 9 // the bytes of old extents are counted by subvolume
	HistoryLimits     = 9 // the history of a subvolume can have a limit
	TrimmedSnapshots  = 9 // a subvolume can be taken out of a snapshot
	SnapshotHolds     = 9 // a scheduled snapshot can be held
	SnapshotFloor     = 9 // a new cluster begins with the setting snapshot-floor
	ExactOldExtents   = 9 // an old extent has only the bytes that were replaced
	RepointedExtents  = 9 // Repoint moves bytes that snapshots have or files share, and a move makes no old rows
	SharedChunks      = 9 // a chunk is marked when extents may share its bytes
	ClosingFolders    = 9 // a folder that closes a removed one outlives its own removal
	WholeSubvolumes   = 9 // the row of a subvolume says whether each of its inodes has a name in its tree
	CrossingRenames   = 9 // a hard link across a boundary can be renamed on both sides
	TreeJobs          = 9 // the leader clones and removes trees
	SoftQuotas        = 9 // a quota can have soft limits, or be the default
	HeldTrash         = 9 // a removed file counts for quotas while it may be open
	TrashesYoungFiles = 9 // the trash takes a young file that has an old mtime, or has replaced an old file

	GroupSplits     = 10 // placement groups can split
	ExtentSeries    = 10 // one row can span consecutive records of a chunk
	IdleSessions    = 10 // a session can be idle
	RangeLeases     = 10 // several sessions can have leases on byte ranges of one file
	FolderHeirs     = 10 // a folder that a restore has made knows its source
	BackupsInPieces = 10 // an automatic backup can be a checkpoint of the store
	OffloadedScans  = 10 // a follower runs scans for the leader, and says how far it has applied the log

	Objects = 11 // the rows and commands of S3

	Volumes = 12 // the rows and commands of Kubernetes volumes

	// Files and permissions.
	Protections    = 13 // an inode can be immutable or append-only
	Premises       = 13 // a command can name the owners and modes that a kernel has checked
	NoCapabilities = 13 // a command can come from user 0 without capabilities
	BoundedXattrs  = 13 // the extended attributes of a file have a bound
	AtomicCuts     = 13 // the next leader finishes a truncation or a hole that takes several steps
	Backlinks      = 13 // an inode knows where its names are
	RenameTimes    = 13 // a folder has the time of its last rename

	// Where data is stored.
	Classes         = 13 // chunk servers have classes, and S3 has storage classes
	Aging           = 13 // a folder can have an aging rule, and a large file has the time of its last write
	OwnPolicies     = 13 // a folder is marked if its policy was set on it, and not inherited
	HonestLayouts   = 13 // a clone or a copied range claims no safer layout than its extents have
	RaiseJobs       = 13 // a conversion can be one that lowers no redundancy
	NamelessParents = 13 // a file that has had no name yet knows its folder, so that a conversion finds it
	DraftPolicies   = 13 // a draft is refused if its folder has got a safer policy
	HolderFiles     = 13 // the file in which the leader holds the data that it moves counts for no quota
	JoinedRepoints  = 13 // Repoint joins shared rows

	// Subvolumes and trees.
	RefusedCrossings = 13 // a folder with a hard link to the outside cannot become a subvolume
	EndedSubvolumes  = 13 // a subvolume can become a plain folder again
	DatedBoundaries  = 13 // a subvolume records when it began, and a caller that is limited to it reads no earlier history
	UncountedFolders = 13 // a removed folder that a snapshot may have counts for no quota
	ClonedModeBits   = 13 // a clone treats the sticky and setgid bits as cp -a does

	// Snapshots, restores and the trash.
	NamedSnapshotHolds = 13 // a named snapshot can be held
	UnflushedSnapshots = 13 // a snapshot is marked if it was taken without a late mount
	ChangeIndex        = 13 // the state records from which snapshot on the index of old rows has each change
	DurableRestores    = 13 // the next leader continues a restore
	RestoredRules      = 13 // a restore brings back the policy, quota, schedule and other rules of a folder
	RefilledHeirs      = 13 // a folder that a restore fills in the place of a removed one becomes its heir
	Trails             = 13 // an inode has a trail of its earlier names, which a purge follows
	BatchedPurges      = 13 // one sweep takes the rows of many purged files
	TrashDuringRemoval = 13 // a deleted folder stays in the trash while a removal runs in it
	TrashMarksReplaced = 13 // the trash says whether a file was replaced or removed
	TrashesFutureFiles = 13 // the trash takes a file that a wrong clock has dated in the future

	// Backups, mirrors and imports.
	Replications     = 13 // backups and mirrors, and the role of their workers
	RestoringIndex   = 13 // the state lists the folders that an import or a restore may have left unfinished
	TrashlessParking = 13 // the folder in which a mirror parks files has no trash

	// S3.
	ObjectVersions  = 13 // a bucket can have versions and object lock
	LifecycleRules  = 13 // a bucket can have lifecycle rules
	KeyPolicies     = 13 // an access key can have a policy
	FollowedFolders = 13 // access keys and buckets have the inodes of their folders, and follow them
	GuestGroups     = 13 // the owner of a bucket loses the groups that none of its keys has
	ScopedACLs      = 13 // the ACL of an object counts only in the bucket in which it was set
	MarkXattrs      = 13 // the digest and the long name of an object are extended attributes, which copies keep
	OutdatedXattrs  = 13 // a write through a mount removes or outdates the attributes that described an object's data
	EscapedNames    = 13 // a key has one object, although files with a plain and an escaped name stand for it
	ObjectRights    = 13 // Publish keeps the owner and permissions of a replaced file, or takes bounds for them
	InodeConditions = 13 // the condition of a write can name an inode and its change counter
	PublishedParts  = 13 // Publish removes the parts of its upload
	SpentFolders    = 13 // an empty folder can be no key
	KeptFolders     = 13 // a folder that a mount has used stays without its last key
	UnclonedUploads = 13 // a clone skips the unfinished uploads of a bucket

	// Masters.
	MetadataScrubs = 13 // a master verifies its rows, and compares them with those of the others
	SkippedChunks  = 13 // a start of all masters skips the chunk numbers of a history that may be lost

	RateLimits = 14 // clients, volumes and access keys can have rate limits

	RenamedKeys           = 14 // a file in a bucket with versions keeps the time of its last rename
	Webhooks              = 14 // the state has webhooks and their subscriptions, and Publish names the request that it is for
	TrustRules            = 14 // an access key can trust the tokens of an OpenID Connect issuer
	GrantOrder            = 14 // tokens, certificates, S3 keys and buckets record their place among the snapshots
	Feed                  = 14 // sessions report the files that they have closed, and the masters serve the change feed
	RestoredContent       = 14 // a restored file names the version whose bytes it has
	ClosingFoldersOutside = 14 // a limited session can remove a folder that is closed by one outside its subvolume
)
