package meta

import "dfs"

// ClockStepsSetting has the jumps of the cluster's time: see guard.Steps. Only the leader sets it.
const ClockStepsSetting = "clock-steps"

// SetConfig changes a setting of the whole cluster. The daemons learn it with the cluster map. The leader checks
// names and values, because a later version may know other ones.
type SetConfig struct {
	Name  string
	Value string // empty: sets the default again
}

func (o *SetConfig) apply(tx *tx) (Reply, error) {
	if err := tx.needOwn(); err != nil {
		return Reply{}, err
	}
	if o.Name == "" || len(o.Name) > dfs.SettingNameMax || len(o.Value) > dfs.SettingValueMax {
		return Reply{}, dfs.EINVAL
	}
	cl, err := tx.v.cluster()
	if err != nil {
		return Reply{}, err
	}
	cl.epoch++
	k := settingKey(o.Name)
	if o.Value == "" {
		err = tx.t.Delete(k)
	} else {
		err = tx.t.Set(k, appendString([]byte{rowVersion}, o.Value))
	}
	if err != nil {
		return Reply{}, err
	}
	return Reply{Epoch: cl.epoch}, tx.t.Set(key0(kindCluster), cl.encode(nil))
}

func settingKey(name string) []byte { return append(key0(kindSetting), name...) }

func decodeSetting(b []byte) (string, error) {
	d := decode("setting", b)
	v := d.String(dfs.SettingValueMax)
	return v, d.Done()
}

// Config returns the settings that are not at their default, by name; nil when there are none.
func (v View) Config() (map[string]string, error) {
	var set map[string]string
	err := v.r.Scan(key0(kindSetting), key0(kindSetting+1), func(k, b []byte) (bool, error) {
		value, err := decodeSetting(b)
		if set == nil {
			set = map[string]string{}
		}
		set[string(k[1:])] = value
		return true, err
	})
	return set, err
}
