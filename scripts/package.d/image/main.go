// Command image writes an OCI image for several processors, as a folder. With -push it also sends it to a registry.
//
//	image [-push REGISTRY/NAME:TAG] FOLDER NAME:VERSION ARCH=LAYER.tar ...
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"strings"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

func main() {
	target := flag.String("push", "", "where to push the image")
	flag.Parse()
	if err := run(flag.Args(), *target); err != nil {
		fmt.Fprintln(os.Stderr, "image:", err)
		os.Exit(1)
	}
}

func run(args []string, target string) error {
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
	if target != "" {
		if err := push(all, target); err != nil {
			return fmt.Errorf("push to %s: %w", target, err)
		}
	}
	dir, err := layout.Write(args[0], empty.Index)
	if err != nil {
		return err
	}
	return dir.AppendIndex(all, layout.WithAnnotations(map[string]string{"org.opencontainers.image.ref.name": args[1]}))
}

// push uses the credentials of 'docker login' or 'podman login'.
func push(all v1.ImageIndex, target string) error {
	tag, err := name.NewTag(target, name.StrictValidation) // else a name without a registry would go to Docker Hub
	if err != nil {
		return err
	}
	return remote.WriteIndex(tag, all, remote.WithAuthFromKeychain(authn.DefaultKeychain))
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
			Cmd:     []string{"dfs", "serve", "--dir", "/var/lib/dfs"},
			Volumes: map[string]struct{}{"/var/lib/dfs": {}},
			Labels:  map[string]string{"org.opencontainers.image.title": "dfs", "org.opencontainers.image.licenses": "Apache-2.0"},
		},
	})
	if err != nil {
		return nil, err
	}
	return mutate.AppendLayers(image, layer)
}
