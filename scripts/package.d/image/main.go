// Command image writes an OCI image for several processors, as a folder.
//
//	image FOLDER NAME:VERSION ARCH=LAYER.tar ...
package main

import (
	"errors"
	"fmt"
	"os"
	"strings"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "image:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	if len(args) < 3 {
		return errors.New("want FOLDER NAME:VERSION ARCH=LAYER.tar")
	}
	var all v1.ImageIndex = empty.Index
	for _, arg := range args[2:] {
		arch, layer, _ := strings.Cut(arg, "=")
		platform := &v1.Platform{OS: "linux", Architecture: arch}
		image, err := imageOf(platform, layer)
		if err != nil {
			return fmt.Errorf("%s: %w", arg, err)
		}
		all = mutate.AppendManifests(all, mutate.IndexAddendum{Add: image, Descriptor: v1.Descriptor{Platform: platform}})
	}
	dir, err := layout.Write(args[0], empty.Index)
	if err != nil {
		return err
	}
	return dir.AppendIndex(all, layout.WithAnnotations(map[string]string{"org.opencontainers.image.ref.name": args[1]}))
}

func imageOf(platform *v1.Platform, layerFile string) (v1.Image, error) {
	layer, err := tarball.LayerFromFile(layerFile, tarball.WithMediaType(types.OCILayer))
	if err != nil {
		return nil, err
	}
	image, err := mutate.ConfigFile(mutate.ConfigMediaType(mutate.MediaType(empty.Image, types.OCIManifestSchema1), types.OCIConfigJSON), &v1.ConfigFile{
		OS: platform.OS, Architecture: platform.Architecture, RootFS: v1.RootFS{Type: "layers"},
		Config: v1.Config{
			Env:     []string{"PATH=/usr/bin"},
			Cmd:     []string{"dfs", "dev", "--dir", "/var/lib/dfs"},
			Volumes: map[string]struct{}{"/var/lib/dfs": {}},
			Labels:  map[string]string{"org.opencontainers.image.title": "dfs", "org.opencontainers.image.licenses": "Apache-2.0"},
		},
	})
	if err != nil {
		return nil, err
	}
	return mutate.AppendLayers(image, layer)
}
